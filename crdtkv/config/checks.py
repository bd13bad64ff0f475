"""Checks settings by the rules of `datacenters.yaml`, wherever they come from, and words the mistakes."""

from typing import Any, TypeVar, get_args, get_origin

from pydantic import BaseModel, ValidationError

from crdtkv.config.addresses import redacted
from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.errors import ConfigError, InvalidRequest
from crdtkv.ring.topology import PeerDatacenter

M = TypeVar("M", bound=BaseModel)

# Pydantic's constraints as parts of a sentence; all others keep pydantic's text.
_PHRASES = {
    "greater_than": "must be > {gt}",
    "greater_than_equal": "must be >= {ge}",
    "less_than_equal": "must be <= {le}",
    "finite_number": "must be a finite number",
    "string_too_short": "must not be empty",
    "missing": "is required",
    "string_pattern_mismatch": "must match {pattern}",
    "too_short": "must have at least {min_length} item",
    "literal_error": "must be one of {expected}",
    "int_parsing": "must be a whole number",
    "int_type": "must be a whole number",
    "int_from_float": "must be a whole number",
    "float_parsing": "must be a number",
    "float_type": "must be a number",
    "bool_parsing": "must be true or false",
    "bool_type": "must be true or false",
    "string_type": "must be text (put it in quotes)",
    "list_type": "must be a list",
    "dict_type": "must be a mapping",
    "model_type": "must be a mapping",
}


def checked_config(fields: dict[str, Any], source: str) -> ClusterConfig:
    """Check the fields of a configuration that a program has made. Raises `ConfigError`, one line per mistake."""
    return validated(fields, source, ClusterConfig, [])


def validated(document: Any, source: str, model: type[M], mistakes: list[str]) -> M:
    """Return a document as a model. Raises `ConfigError` with its `mistakes` so far, or else those that it has."""
    if not mistakes:
        try:
            return model.model_validate(document)
        except ValidationError as error:
            mistakes = [_sentence(item, model) for item in error.errors()]
    raise ConfigError("\n".join(f"{source}: {mistake}" for mistake in mistakes))


def check_added(datacenter: PeerDatacenter) -> None:
    """Check a data center that is added while the cluster runs, by the rules of the file.

    Raises:
        InvalidRequest: the file would be refused with it.
    """
    nodes = [{"name": one.name, "host": one.host, "port": one.port, "http_port": one.port} for one in datacenter.nodes]
    described = {"nats": {"url": datacenter.nats_url}, "nodes": nodes}
    try:
        ClusterConfig.model_validate({"datacenters": {datacenter.name: described}})
    except ValidationError as error:
        raise InvalidRequest("; ".join(_sentence(item, ClusterConfig) for item in error.errors())) from None


def checked_options(options: object, with_defaults: bool = False) -> dict[str, Any]:
    """Check some options of a bucket by the rules of the file; return them converted, or all `with_defaults`.

    Raises:
        InvalidRequest: the file would be refused with them.
    """
    if not isinstance(options, dict):
        raise InvalidRequest("the options of a bucket must be a mapping")
    try:
        return BucketConfig.model_validate(options).model_dump(exclude_unset=not with_defaults)
    except ValidationError as error:
        raise InvalidRequest("; ".join(_sentence(item, BucketConfig) for item in error.errors())) from None


def _sentence(item: Any, model: type[BaseModel]) -> str:
    context = item.get("ctx") or {}
    if item["type"] == "value_error":  # an error of our validators, with its own path
        text = str(context["error"])
        if item["loc"]:
            return f"{_path(item['loc'])} {text}, got {_shown(item['input'])}"
        path, _, text = text.partition(": ")
        return f"{path} {text}"
    if item["type"] == "extra_forbidden":
        known = ", ".join(_fields_at(model, item["loc"][:-1]))
        return f"{_path(item['loc'])} is not a known field: must be one of {known}"
    if item["type"] == "boolean":
        return f"{_path(item['loc'])} {item['msg']}"
    context = {name: f"{value:.15g}" if isinstance(value, float) else value for name, value in context.items()}
    phrase = _PHRASES[item["type"]].format(**context) if item["type"] in _PHRASES else item["msg"].lower()
    value = "" if item["type"] == "missing" else f", got {_shown(item['input'])}"
    return f"{_path(item['loc'])} {phrase}{value}"


def _fields_at(annotation: Any, location: tuple[str | int, ...]) -> list[str]:
    """Return the field names of the mapping at a location within a type."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        fields = annotation.model_fields
        return _fields_at(fields[str(location[0])].annotation, location[1:]) if location else [*fields]
    rest = location[1:] if get_origin(annotation) in (dict, list, tuple) else location
    return [name for inner in get_args(annotation) for name in _fields_at(inner, rest)]


def _shown(value: object) -> str:
    """Return a rejected value for an error message: short, on one line, and without passwords."""
    if isinstance(value, list) and value and all(isinstance(item, str) for item in value):
        text = repr([redacted(item) for item in value])
    elif isinstance(value, (list, dict)) and value:
        text = "a list" if isinstance(value, list) else "a mapping"
    else:
        text = "no value" if value is None else repr(redacted(value)) if isinstance(value, str) else str(value)
    return text if len(text) <= 120 else f"{text[:120]}…"


def _path(location: tuple[str | int, ...]) -> str:
    """Return a location as text, as in `datacenters.eu.nodes[2].weight`."""
    path = ""
    for part in location:
        if part == "[key]":  # pydantic's mark for "the key itself, not its value"
            continue
        path += f"[{part}]" if isinstance(part, int) else f".{part}" if path else str(part)
    return path or "the file"
