"""The settings of each file, from the models and their docstrings."""

import ast
import inspect
import itertools
from collections.abc import Iterator
from typing import Any, get_args, get_origin

from crdtkv.config.access import AccessConfig
from crdtkv.config.model import ClusterConfig
from crdtkv.config.section import Section

FILES: dict[str, type[Section]] = {"datacenters.yaml": ClusterConfig, "access.yaml": AccessConfig}
BOUNDS = {"exclusiveMinimum": ">", "minimum": "≥", "maximum": "≤"}
TYPES = {"array": "list", "object": "mapping"}


def lines(model: type[Section], path: str = "") -> Iterator[str]:
    """Yield the table of a section, followed by the sections nested in it."""
    if path:
        yield f"\n### `{path}`\n\n{inspect.getdoc(model)}\n"
    yield "| setting | type | default | description |\n|---|---|---|---|"
    for section in Section.__subclasses__():
        section.model_rebuild()  # older versions of pydantic cannot encode a default whose model is not built yet
    schemas, described = model.model_json_schema()["properties"], descriptions(model)
    nested: list[str] = []
    for name, field in model.model_fields.items():
        inner, suffix = section_in(field.annotation)
        if inner is not None:
            nested += lines(inner, f"{path}.{name}{suffix}".lstrip("."))
            if not suffix:
                continue
        assert name in described, f"{model.__name__}.{name} needs a docstring"
        value = schemas[name].get("default")
        default = "required" if field.is_required() else "" if value in (None, "") else f"`{value}`"
        yield f"| `{name}` | {type_of(schemas[name])} | {default} | {described[name]} |"
    yield from nested


def descriptions(model: type[Section]) -> dict[str, str]:
    """Return the docstring of each field."""
    definition = ast.parse(inspect.getsource(model)).body[0]
    return {
        ast.unparse(field.target): " ".join(ast.literal_eval(text.value).split())
        for field, text in itertools.pairwise(ast.iter_child_nodes(definition))
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr)
    }


def section_in(annotation: Any) -> tuple[type[Section] | None, str]:
    """Return the section that a field contains, if any, and the path from the field to it."""
    if (container := get_origin(annotation)) in (dict, list):
        inner, suffix = section_in(get_args(annotation)[-1])
        return inner, (".NAME" if container is dict else "[]") + suffix
    return (annotation if isinstance(annotation, type) and issubclass(annotation, Section) else None), ""


def type_of(schema: dict[str, Any]) -> str:
    """Describe the values that a JSON schema allows."""
    schema = schema.get("anyOf", [schema])[0]
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"])
    bounds = [f"{sign} {schema[name]}".removesuffix(".0") for name, sign in BOUNDS.items() if name in schema]
    return ", ".join([TYPES.get(schema["type"], schema["type"]), *bounds])
