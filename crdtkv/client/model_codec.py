"""`Model`: the codec of pydantic models, and of all types that pydantic can validate.

Invariant: a value that was put is read as an equal value. A type can be dumped in several forms (`_FORMS`), and not
every form can be read back for every type: JSON has only text for bytes, and a model with aliases is read by aliases.
So `to_plain` dumps, encodes, decodes and validates a value before it is sent. It takes the first form whose result
equals the value, and tries that form first for the next value. If no form does, the value is refused. Private
attributes of a model are not stored.

Reading accepts every form, and is lax even if a model is strict: stored data has lists for tuples and text for times.
"""

import contextlib
import logging
import math
from collections import defaultdict
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Any, Generic
from uuid import UUID

from pydantic import TypeAdapter, ValidationError
from pydantic_core import to_jsonable_python

from crdtkv.client.codecs import V, from_plain
from crdtkv.client.model_differences import differences, parts_of
from crdtkv.client.unknown_fields import UnknownField, unknown_fields
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, ValueTooLarge
from crdtkv.logs.log_text import LineRate
from crdtkv.runtime import clock

# Types that CBOR encodes without conversion.
_SCALARS = (
    str, bytes, int, float, bool, type(None), datetime, date, Decimal, Fraction, UUID,
    IPv4Address, IPv4Network, IPv6Address, IPv6Network,
)  # fmt: skip
_DIFFERS = "decodes to a different value"

_Form = Callable[[TypeAdapter[Any], Any], object]

log = logging.getLogger("crdtkv.client")
_warnings = LineRate()


class Model(Generic[V]):
    """Accepts values of a pydantic model, or of any type that pydantic can validate."""

    def __init__(self, of: type[V], strict_lists: bool = False) -> None:
        if not isinstance(strict_lists, bool):
            raise InvalidRequest(f"strict_lists must be True or False, not {strict_lists!r:.40}")
        self._strict_lists = strict_lists
        self._adapter: TypeAdapter[V] = TypeAdapter(of)
        self._name = getattr(of, "__name__", str(of))
        self._forms = list(_FORMS)

    def to_plain(self, value: V) -> object:
        """Return the value as plain data.

        Raises:
            InvalidRequest: the value is not valid for the type, or would be read back as another value.
            ValueTooLarge: the encoded value has more than 512 KiB.
        """
        checked = self._checked(value)
        form, plain = self._dump(checked, self._forms)
        if form is not self._forms[0]:
            self._forms = [form, *(other for other in self._forms if other is not form)]
        return plain

    def to_plain_over(self, value: V, replaced: list[Any]) -> object:
        """As `to_plain`, but keep the unknown fields of stored data; of several siblings, the first one wins."""
        checked, olds = self._checked(value), []
        for stored in replaced:
            with contextlib.suppress(InvalidRequest):  # the caller has seen it as `Undecodable`
                olds.append((stored, from_plain(self, stored)))
        if not self._unknown_bytes(self._forms[0], olds):
            return self.to_plain(value)
        # In another form than the stored one, known fields may have other names.
        form, plain = self._dump(checked, sorted(self._forms, key=lambda form: self._unknown_bytes(form, olds)))
        by_name: dict[Any, list[UnknownField]] = defaultdict(list)
        doubts: list[str] = []
        for stored, old in olds:
            for field in unknown_fields(stored, form(self._adapter, old), plain, doubts):
                by_name[field.name].append(field)
        if doubts:
            self._report(doubts[0])
        for fields in by_name.values():
            for field in fields:
                field.owner.setdefault(field.name, field.value)
            if self._faults(checked, plain):  # the model does read this name, as an alias or in a validator
                for field in fields:
                    field.owner.pop(field.name, None)
        return plain

    def from_plain(self, plain: Any) -> V:
        """Validate stored data and return the value.

        Raises:
            InvalidRequest: the data is not valid for the type.
        """
        try:
            return self._adapter.validate_python(plain, strict=False)
        except ValidationError as error:
            raise InvalidRequest(f"the stored value is not a valid {self._name}: {_first_line(error)}") from None

    def _report(self, doubt: str) -> None:
        text = (
            f"{doubt}, which the model does not know, and it is unclear what became of that item: give the items an "
            '`id`, or set extra="allow" on their model'
        )
        if self._strict_lists:
            raise InvalidRequest(text)
        if line := _warnings.admit(f"a change of {self._name} drops unknown fields: {text}", clock.monotonic_s()):
            log.warning("%s", line)

    def _checked(self, value: V) -> V:
        try:
            return self._adapter.validate_python(value, strict=True)
        except ValidationError as error:
            raise InvalidRequest(f"not a valid {self._name}: {_first_line(error)}") from None

    def _dump(self, value: V, forms: list[_Form]) -> tuple[_Form, object]:
        """Return the first form that is read back as the value, and its dump."""
        refusals, failure = [], ""
        for form in forms:
            try:
                plain = form(self._adapter, value)
            except Exception as error:  # serializers of a user may raise any exception
                failure = str(error).partition("\n")[0]
                continue
            if not (faults := self._faults(value, plain)):
                return form, plain
            refusals.append(faults)
        reason = _likeliest(refusals) if refusals else f"{self._undumpable(value)}: {failure}"
        raise InvalidRequest(f"this {self._name} cannot be read back unchanged: {reason}")

    def _faults(self, value: V, plain: object) -> list[str]:
        """Return why a dump would not be read as the value."""
        try:
            read = self._adapter.validate_python(cbor.decode_value(cbor.encode_value(plain)), strict=False)
            return [f"{path} {_DIFFERS}" for path in differences(value, read)]
        except ValueTooLarge:
            raise
        except ValidationError as error:
            return [_first_line(error)]
        except Exception as error:  # validators of a user may raise any exception
            return [str(error).partition("\n")[0]]

    def _undumpable(self, value: V) -> object:
        """Return the name of the field that cannot be dumped."""
        for name in parts_of(value):
            try:
                _plain(self._adapter.dump_python(value, include={name}, warnings=False))
            except Exception:
                return name
        return "it"

    def _unknown_bytes(self, form: _Form, olds: list[tuple[Any, V]]) -> float:
        """Return how much stored data the dumps of their values lack; infinity if the form cannot dump them."""
        try:
            dumps = [(stored, form(self._adapter, old)) for stored, old in olds]
        except Exception:
            return math.inf
        fields = [field for stored, known in dumps for field in unknown_fields(stored, known, known, [])]
        return sum(len(cbor.encode_value(field.value)) for field in fields)


def _likeliest(refusals: list[list[str]]) -> str:
    """Return a fault of the form that came closest; those of the others may be faults of the form."""
    return min(refusals, key=lambda faults: (not faults[0].endswith(_DIFFERS), len(faults)))[0]


def _as_json(adapter: TypeAdapter[Any], value: Any, by_alias: bool) -> object:
    return adapter.dump_python(value, mode="json", round_trip=True, by_alias=by_alias, warnings=False)


def _as_cbor(adapter: TypeAdapter[Any], value: Any, by_alias: bool) -> object:
    return _plain(adapter.dump_python(value, round_trip=True, by_alias=by_alias, warnings=False))


#: The forms of a dump: JSON types, or bytes and times as CBOR encodes them; with field names, or with aliases.
_FORMS: tuple[_Form, ...] = (
    lambda adapter, value: _as_json(adapter, value, False),
    lambda adapter, value: _as_cbor(adapter, value, False),
    lambda adapter, value: _as_json(adapter, value, True),
    lambda adapter, value: _as_cbor(adapter, value, True),
)


def _plain(value: Any) -> Any:
    """Return dumped data with all types that CBOR lacks converted to JSON types."""
    if isinstance(value, datetime) and value.tzinfo is None:
        return value.isoformat()
    if type(value) in _SCALARS or type(value).__module__ == "freezegun.api":
        return value
    if isinstance(value, dict):
        return {_plain_key(key): _plain(item) for key, item in value.items()}
    if isinstance(value, (list, tuple, set, frozenset)):
        return [_plain(item) for item in value]
    return to_jsonable_python(value)


def _plain_key(key: Any) -> Any:
    return tuple(map(_plain_key, key)) if isinstance(key, tuple) else _plain(key)


def _first_line(error: ValidationError) -> str:
    first = error.errors()[0]
    return f"{'.'.join(map(str, first['loc'])) or 'it'}: {first['msg']}"
