"""Writes `crdtkv/sync/__init__.pyi`, what type checkers know of the synchronous client, out of the asynchronous one.

python -m tests.unit.sync.stubs
"""

import ast
import subprocess
import sys
from pathlib import Path

import crdtkv

PACKAGE = Path(crdtkv.__file__).parent
STUBS = PACKAGE / "sync" / "__init__.pyi"
#: The modules of the classes that have mirrors, each after those that it needs.
MODULES = (
    "expiring",
    "handles",
    "container",
    "big.collection",
    "big.sets",
    "big.maps",
    "big.boards",
    "watching",
    "keys",
    "lock",
    "bucket",
    "buckets",
    "session",
    "client",
    "connecting",
)
NOT_MIRRORED = {"Connecting"}
SYNCHRONOUS = {
    "AsyncIterator": "Iterator",
    "__aenter__": "__enter__",
    "__aexit__": "__exit__",
    "__aiter__": "__iter__",
    "__anext__": "__next__",
    "aclose": "close",
    "Connecting": "Client",
}
HEAD = '''"""Made by `python -m tests.unit.sync.stubs`; do not edit."""

'''


class _Synchronous(ast.NodeTransformer):
    """Turns the definition of a class into its stub."""

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.ClassDef:
        public = [one for one in node.body if _is_public(one)]
        overloaded = {one.name for one in public if _is_overload(one)}
        declared = [one for one in public if _is_overload(one) or one.name not in overloaded]
        node.body = [self.visit(one) for one in declared] or [ast.Expr(ast.Constant(...))]
        return node

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.FunctionDef:
        return self.visit_FunctionDef(ast.FunctionDef(**dict(ast.iter_fields(node)), lineno=node.lineno))

    def visit_FunctionDef(self, node: ast.FunctionDef) -> ast.FunctionDef:
        node.name = SYNCHRONOUS.get(node.name, node.name)
        node.body = [ast.Expr(ast.Constant(...))]
        node.decorator_list = [self.visit(one) for one in node.decorator_list if ast.unparse(one) != "block_exit"]
        given = [*node.args.args, *node.args.kwonlyargs, node.args.vararg, node.args.kwarg]
        for argument in given:
            if argument is not None and argument.annotation is not None:
                argument.annotation = self.visit(argument.annotation)
        node.returns = self.visit(node.returns) if node.returns is not None else None
        return node

    def visit_Name(self, node: ast.Name) -> ast.Name:
        return ast.Name(SYNCHRONOUS.get(node.id, node.id))

    def visit_Constant(self, node: ast.Constant) -> ast.AST:
        """Replace an annotation that is text, such as the name of a class that is defined later."""
        if isinstance(node.value, str) and node.value:
            try:
                found = ast.parse(node.value, mode="eval").body
            except SyntaxError:
                return node
            return self.visit(found)
        return node


def _is_public(member: ast.stmt) -> bool:
    if not isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef):
        return False
    return not member.name.startswith("_") or member.name in SYNCHRONOUS


def _is_overload(member: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    return "overload" in map(ast.unparse, member.decorator_list)


def stubs() -> str:
    """Return the text of the stubs."""
    defined: list[ast.stmt] = []
    sources: dict[str, tuple[str, str]] = {"Iterator": ("collections.abc", "Iterator")}
    for name in MODULES:
        module = f"crdtkv.client.{name}"
        for node in ast.parse((PACKAGE / "client" / f"{name.replace('.', '/')}.py").read_text()).body:
            match node:
                case ast.ImportFrom(module=str(origin), names=names):
                    sources |= {one.name: (origin, one.name) for one in names if one.name not in sources}
                case ast.Assign(targets=[ast.Name(id=variable)]):
                    sources.setdefault(variable, (module, variable))
                case ast.ClassDef(name=kind) if kind not in NOT_MIRRORED and not kind.startswith("_"):
                    defined.append(_Synchronous().visit(node))
                case ast.ClassDef(name=kind):
                    sources.setdefault(kind, (module, kind))
                case ast.FunctionDef(name="connect" | "embedded"):
                    defined.append(_Synchronous().visit(node))
    own = {node.name for node in defined if isinstance(node, ast.ClassDef)}
    used = {node.id for one in defined for node in ast.walk(one) if isinstance(node, ast.Name)}
    imports = [
        ast.ImportFrom(origin, [ast.alias(name)], 0)
        for name, (origin, _) in sorted(sources.items())
        if name in used - own
    ]
    module_of_all = ast.Module([*imports, *defined], [])
    return _formatted(HEAD + ast.unparse(ast.fix_missing_locations(module_of_all)))


def _formatted(text: str) -> str:
    ruff = [sys.executable, "-m", "ruff"]
    place = ["--stdin-filename", str(STUBS), "-"]
    for command in ([*ruff, "check", "--quiet", "--fix-only", "--select", "I,UP", *place], [*ruff, "format", *place]):
        text = subprocess.run(command, input=text, capture_output=True, text=True, check=True).stdout
    return text


if __name__ == "__main__":
    STUBS.write_text(stubs())
