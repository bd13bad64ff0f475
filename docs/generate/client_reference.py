"""The signatures and docstrings of the client. They are read from the source, which is the same for every build."""

import ast
import inspect
import pkgutil
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import crdtkv

REPOSITORY = Path(__file__).parents[2]
WIDTH = 100
#: A class lists the methods of its bases too, unless these are exported, or in one of these modules.
DESCRIBED_MODULES = ("crdtkv.client.handles", "crdtkv.client.expiring", "crdtkv.client.big.collection")
#: Members that other packages of crdtkv use, but applications do not.
INTERNAL = {
    "ConsistencyLevel": ("is_of_restore", "reads_wanted", "writes_wanted", "allows_tentative", "to_wire"),
}
Function = ast.FunctionDef | ast.AsyncFunctionDef


def sections(name: str) -> Iterator[str]:
    """Yield the description of a function, a class or all classes of a module."""
    found = pkgutil.resolve_name(f"crdtkv.{name}")
    if inspect.ismodule(found):
        for inner, node in _definitions(found.__name__).items():
            if isinstance(node, ast.ClassDef) and not inner.startswith("_"):
                yield from sections(f"{name}.{inner}")
        return
    node = _definition(found)
    yield f"### `{node.name}`\n"
    if isinstance(node, Function):
        yield from _function(node)
        return
    bases = [base for base in found.__mro__[1:] if base.__module__.startswith("crdtkv.")]
    yield _prose(node)
    described = [base for base in bases if base.__name__ in crdtkv.__all__ or base.__module__ in DESCRIBED_MODULES]
    if described:
        yield f"Extends `{described[0].__name__}`.\n"
    internal = INTERNAL.get(node.name, ())
    fields = [ast.unparse(one).partition(" = field(")[0] for one in node.body if isinstance(one, ast.AnnAssign)]
    if public := [field for field in fields if not field.startswith("_") and field.split(":")[0] not in internal]:
        yield _code("\n".join(public))
    hidden = [base for base in bases if not any(issubclass(one, base) for one in described)]
    classes = [*map(_definition, reversed(hidden)), node]
    methods = {one.name: one for each in classes for one in each.body if isinstance(one, Function)}
    for method in methods.values():
        if not method.name.startswith("_") and method.name not in internal and ast.get_docstring(method):
            yield f"#### `{node.name}.{method.name}`\n"
            yield from _function(method)


def _definition(found: Any) -> ast.ClassDef | Function:
    return _definitions(found.__module__)[found.__name__]


@cache
def _definitions(module: str) -> dict[str, ast.ClassDef | Function]:
    body = ast.parse((REPOSITORY / f"{module.replace('.', '/')}.py").read_bytes()).body
    return {node.name: node for node in body if isinstance(node, ast.ClassDef | Function)}


def _function(node: Function) -> Iterator[str]:
    result = ast.unparse(node.returns) if node.returns else "None"
    if any(ast.unparse(one).endswith("property") for one in node.decorator_list):
        yield _code(f"{node.name}: {result}")
    else:
        arguments = re.sub(r"^(self|cls)\b(, )?", "", ast.unparse(node.args))
        arguments = arguments.replace("=", " = ")
        if len(node.name + arguments + result) > WIDTH:
            arguments = "\n    " + re.sub(r", (?=\*|\w+:)", ",\n    ", arguments) + ",\n"
        keyword = "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
        yield _code(f"{keyword} {node.name}({arguments}) -> {result}")
    yield _prose(node)


def _code(text: str) -> str:
    return f"```py\n{text}\n```\n"  # the tests would run a `python` block


def _prose(node: ast.ClassDef | Function) -> str:
    """Return a docstring, with each of its sections as a list."""

    def listed(section: re.Match[str]) -> str:
        items = re.sub(r"^ {4}(\w+(?:, \w+)*)", r"- `\1`", section[2], flags=re.MULTILINE)
        return f"{section[1]}:\n\n" + re.sub(r"\n +", " ", items)

    text = f"{ast.get_docstring(node)}\n"
    return re.sub(r"^(Args|Attributes|Raises):\n((?: {4}.*\n)+)", listed, text, flags=re.MULTILINE)
