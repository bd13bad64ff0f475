"""Where a value differs from what was read back from its dump.

`==` is too strict: NaN differs from itself, a local time in the hour that repeats in autumn differs from the same
instant in another zone, and a default, which pydantic does not validate, differs from its validated form.
"""

import contextlib
import dataclasses
import functools
from collections import deque
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from typing import Any

from pydantic import BaseModel, ConfigDict, TypeAdapter, ValidationError


def differences(given: Any, read: Any, path: tuple[Any, ...] = ()) -> Iterator[str]:
    """Yield the path of each part that differs, such as `lines.0.price`; that of the whole value is `it`."""
    if given == read or _comparable(given) == _comparable(read):
        return
    ours, theirs = parts_of(given), parts_of(read)
    lost = [name for name in ours | theirs if name not in ours or name not in theirs] if theirs else []
    if lost or not (ours and theirs) or type(given) is not type(read):
        yield ".".join(map(str, (*path, *lost[:1]))) or "it"
        return
    for name, part in ours.items():
        found = [*differences(part, theirs[name], (*path, name))]
        if found and isinstance(given, BaseModel) and name in type(given).model_fields:
            with contextlib.suppress(ValidationError):
                (validated,) = _adapter(type(given), name).validate_python([part])
                if name not in given.model_fields_set or isinstance(part, Enum):  # `use_enum_values`, and assigned
                    found = [*differences(validated, theirs[name], (*path, name))]
        yield from found


def parts_of(value: Any) -> dict[Any, Any]:
    """Return the fields or items of a value by name or index; none for a scalar."""
    if isinstance(value, BaseModel):
        fields = type(value).model_fields
        return {name: part for name, part in vars(value).items() if name in fields} | (value.model_extra or {})
    if isinstance(value, dict):
        return {_comparable(key): item for key, item in value.items()}
    if isinstance(value, (list, tuple, deque)):
        return dict(enumerate(value))
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return dict(getattr(value, "__dict__", {}))


def _comparable(value: Any) -> Any:
    if isinstance(value, datetime) and value.utcoffset() != value.replace(fold=1 - value.fold).utcoffset():
        return value.astimezone(UTC)
    if isinstance(value, (float, Decimal)) and value != value:  # noqa: PLR0124 - NaN
        return type(value), "NaN"
    if isinstance(value, (set, frozenset)):
        return frozenset(map(_comparable, value))
    return value


@functools.lru_cache(maxsize=1024)
def _adapter(model: type[BaseModel], name: str) -> TypeAdapter[Any]:
    """Return the validator of a list of a field's type: unlike a model, a list takes a configuration."""
    config = ConfigDict(use_enum_values=model.model_config.get("use_enum_values", False), arbitrary_types_allowed=True)
    annotation: Any = model.model_fields[name].annotation
    return TypeAdapter(list[annotation], config=config)
