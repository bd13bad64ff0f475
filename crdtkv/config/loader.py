"""Reads `datacenters.yaml`, and reports its errors in the words of the file.

Every error is one line with the path of the setting, the requirement and the value. Some input that YAML accepts
silently is an error as well: a duplicate name, of which YAML takes the last, and a name such as `no`, which is false.
"""

import codecs
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TypeVar, get_args, get_origin

import yaml
from pydantic import BaseModel, ValidationError
from yaml.nodes import MappingNode, Node, ScalarNode, SequenceNode

from crdtkv.config.access import AccessConfig
from crdtkv.config.addresses import redacted
from crdtkv.config.contradictions import contradictions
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


class _Loader(yaml.SafeLoader):
    """Reads numbers as typed. In YAML 1.1, `0600` is octal and `1:30` is base 60."""

    def construct_number(self, node: ScalarNode) -> object:
        """Return a number, or text for the model to reject where it needs a number."""
        text = node.value.replace("_", "")
        if ":" in text:
            return node.value
        if node.tag.endswith("float"):
            return self.construct_yaml_float(node)
        return int(text) if re.fullmatch(r"[-+]?\d+", text) else self.construct_yaml_int(node)


_Loader.add_constructor("tag:yaml.org,2002:int", _Loader.construct_number)
_Loader.add_constructor("tag:yaml.org,2002:float", _Loader.construct_number)


def load(path: str | Path) -> ClusterConfig:
    """Read and check a configuration file.

    Raises:
        ConfigError: unreadable, not YAML, or wrong; one line per mistake.
    """
    try:
        text = _text_of(Path(path))
    except FileNotFoundError:
        raise ConfigError(
            f"{path}: there is no such file: pass --config, or run `crdtkv up` to create an example"
        ) from None
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"{path}: cannot be read: {error}") from None
    fields = parse(text, str(path)).model_dump(exclude_unset=True)
    paths = [(fields.get("security", {}), "certificates")]
    paths += [(datacenter["nats"], "credentials") for datacenter in fields["datacenters"].values()]
    for section, name in paths:
        if section.get(name) is not None:
            section[name] = str(Path(path).resolve().parent / section[name])
    return ClusterConfig.model_validate(fields)


def _text_of(path: Path) -> str:
    """Decode a file as UTF-8, or as UTF-16 if it has that byte order mark."""
    content = path.read_bytes()
    return content.decode("utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")


def example() -> str:
    """Return the text of an example: two data centers on this machine."""
    package = Path(__file__).parents[1]
    installed = package / "example.yaml"
    return (installed if installed.exists() else package.parent / "datacenters.yaml").read_text(encoding="utf-8")


def load_access(path: Path) -> AccessConfig:
    """Read and check an access list.

    Raises:
        ConfigError: unreadable, not YAML, or wrong; one line per mistake.
    """
    try:
        return _checked(_text_of(path), str(path), AccessConfig, "roles")
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"{path}: cannot be read: {error}") from None


def parse(text: str, source: str = "datacenters.yaml") -> ClusterConfig:
    """Check the text of a configuration; `source` names it in errors.

    Raises:
        ConfigError: not YAML, or wrong; one line per mistake.
    """
    config = _checked(text, source, ClusterConfig, "datacenters")
    if mistakes := contradictions(config):
        raise ConfigError("\n".join(f"{source}: {mistake}" for mistake in mistakes))
    return config


def _checked(text: str, source: str, model: type[M], field: str) -> M:
    """Return the document in a text as a model, which has a field of this name.

    Raises:
        ConfigError: not YAML, or wrong; one line per mistake.
    """
    try:
        document, mistakes = _read(text)
    except (yaml.YAMLError, ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        # Such as an invalid date, a tag that does not fit its value, or too many nested brackets.
        raise ConfigError(f"{source}: not valid YAML: {' '.join(str(error).split())}") from None
    if not mistakes and not isinstance(document, dict):
        mistakes = [f"must be a mapping with the field {field!r}, got {_kind_of(document)}"]
    return _validated(document, source, model, mistakes)


def checked_config(fields: dict[str, Any], source: str) -> ClusterConfig:
    """Check the fields of a configuration that a program has made. Raises `ConfigError`, one line per mistake."""
    return _validated(fields, source, ClusterConfig, [])


def _validated(document: Any, source: str, model: type[M], mistakes: list[str]) -> M:
    if not mistakes:
        try:
            return model.model_validate(document)
        except ValidationError as error:
            mistakes = [_sentence(item, model) for item in error.errors()]
    raise ConfigError("\n".join(f"{source}: {mistake}" for mistake in mistakes))


def _read(text: str) -> tuple[Any, list[str]]:
    """Return the parsed document, and the errors that YAML would accept silently."""
    loader = _Loader(text)
    try:
        node = loader.get_single_node()
        mistakes = list(_wrong_names(node, "", set()))
        return (None if node is None or mistakes else loader.construct_document(node)), mistakes
    finally:
        loader.dispose()


def _wrong_names(node: Node | None, path: str, seen: set[int]) -> Iterator[str]:
    """Yield a line for every name that is a duplicate in its mapping, or that YAML does not read as text."""
    if node is None or id(node) in seen:  # an alias is visited once
        return
    seen.add(id(node))
    if isinstance(node, SequenceNode):
        for index, item in enumerate(node.value):
            yield from _wrong_names(item, f"{path}[{index}]", seen)
    if not isinstance(node, MappingNode):
        return
    lines: dict[str, int] = {}
    for key, value in node.value:
        if not isinstance(key, ScalarNode):
            continue  # YAML itself refuses it
        where = f"{path}.{key.value}" if path else str(key.value)
        line = key.start_mark.line + 1
        if key.tag == "tag:yaml.org,2002:bool":
            yield f"{where} must be text: YAML reads {key.value} as true or false (put it in quotes)"
        elif key.tag not in ("tag:yaml.org,2002:str", "tag:yaml.org,2002:merge"):
            yield f"{where} must be text (put it in quotes)"
        elif key.value in lines:
            yield f"{where} must appear only once, found on lines {lines[key.value]} and {line}"
        lines.setdefault(key.value, line)
        yield from _wrong_names(value, where, seen)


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


def dump(config: ClusterConfig) -> str:
    """Return the configuration as YAML, without defaults: an earlier version reads it, too, if it knows the others."""
    return yaml.safe_dump(config.model_dump(mode="json", exclude_defaults=True), sort_keys=False)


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


def _kind_of(document: object) -> str:
    """Describe a document that is not a mapping, without its text: the wrong file may hold a secret."""
    return "an empty file" if document is None else "a list" if isinstance(document, list) else "a single value"


def _path(location: tuple[str | int, ...]) -> str:
    """Return a location as text, as in `datacenters.eu.nodes[2].weight`."""
    path = ""
    for part in location:
        if part == "[key]":  # pydantic's mark for "the key itself, not its value"
            continue
        path += f"[{part}]" if isinstance(part, int) else f".{part}" if path else str(part)
    return path or "the file"
