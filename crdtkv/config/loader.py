"""Reads `datacenters.yaml`, and reports its errors in the words of the file.

Every error is one line with the path of the setting, the requirement and the value. Some input that YAML accepts
silently is an error as well: a duplicate name, of which YAML takes the last, and a name such as `no`, which is false.
"""

import codecs
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from yaml.nodes import MappingNode, Node, ScalarNode, SequenceNode

from crdtkv.config.access import AccessConfig
from crdtkv.config.checks import M, check_added, checked_options, validated
from crdtkv.config.contradictions import contradictions
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError

__all__ = ["check_added", "checked_options", "dump", "example", "load", "load_access", "parse"]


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
        advice = (
            ": name a datacenters.yaml; commands for data also take the directory of an existing embedded store"
            if isinstance(error, IsADirectoryError)
            else ""
        )
        raise ConfigError(f"{path}: cannot be read: {error}{advice}") from None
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
    return validated(document, source, model, mistakes)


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


def dump(config: ClusterConfig) -> str:
    """Return the configuration as YAML, without defaults: an earlier version reads it, too, if it knows the others."""
    return yaml.safe_dump(config.model_dump(mode="json", exclude_defaults=True), sort_keys=False)


def _kind_of(document: object) -> str:
    """Describe a document that is not a mapping, without its text: the wrong file may hold a secret."""
    return "an empty file" if document is None else "a list" if isinstance(document, list) else "a single value"
