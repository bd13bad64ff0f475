"""Print the Python names, commands, flags and settings of any release, one per line.

A tab separates a name from its parameters, in which `=` marks an optional one and `*` starts the named-only ones.
The arguments are the records of earlier releases, whose names a module may now import or resolve on demand.
"""

import ast
import contextlib
import dis
import importlib
import importlib.util
import inspect
import io
import re
import runpy
import sys
from itertools import pairwise
from pathlib import Path

import typer

from crdtkv.cli.app import app
from crdtkv.config.model import ClusterConfig

#: Every module from which the manual or an example has offered a name. All of its public names count.
MODULES = [
    "crdtkv",
    "crdtkv.cachelib",
    "crdtkv.celery",
    "crdtkv.cli.app",
    "crdtkv.client.client",
    "crdtkv.client.container",
    "crdtkv.client.expiring",
    "crdtkv.client.handles",
    "crdtkv.client.lock",
    "crdtkv.config.loader",
    "crdtkv.django",
    "crdtkv.errors",
    "crdtkv.event_loop",
    "crdtkv.ids",
    "crdtkv.langgraph",
    "crdtkv.pytest_plugin",
    "crdtkv.starsessions",
    "crdtkv.sync",
    "crdtkv.testing",
]
#: Applications receive instances of these classes and never construct them.
RETURNED = re.compile(r".*Handle|Big.*|Buckets?|Client|Connecting|Container|Expiring|Keys|Lock|Session|Watch")
PROTOCOLS = re.compile(r"__(a?enter|a?exit|a?iter|a?next|await|len|contains|getitem)__")
RECORDED = "".join(Path(record).read_text() for record in sys.argv[1:])


def is_ours(thing):
    return getattr(thing, "__module__", "").startswith(("crdtkv", "pytest_crdtkv"))


def parameters(function):
    words = []
    for one in inspect.signature(function).parameters.values():
        if one.kind is one.KEYWORD_ONLY and "*" not in words:
            words.append("*")
        if one.kind is one.VAR_POSITIONAL:
            words.append("*args=")
        elif one.kind is one.VAR_KEYWORD:
            words += ["**kwargs="] if "*" in words else ["*", "**kwargs="]
        elif one.default is not one.empty:
            is_literal = isinstance(one.default, int | float | str | bytes | None)
            words.append(f"{one.name}={one.default!r}" if is_literal else f"{one.name}=")
        elif one.name != "self":
            words.append(one.name)
    return " ".join(words)


def describe(path, thing):
    is_function = inspect.isroutine(thing) and callable(thing)  # a `cached_property` passes for a routine
    print(f"python {path}" + (f"\t{parameters(thing)}" if is_function and is_ours(thing) else ""))


def attributes_of(cls):
    """Return the names in the body of a class, and those that its constructor sets."""
    code = getattr(vars(cls).get("__init__"), "__code__", "")
    steps = pairwise(dis.get_instructions(code))
    assigned = [step.argval for owner, step in steps if step.opname == "STORE_ATTR" and "self" in owner.argrepr]
    return [*vars(cls), *inspect.get_annotations(cls), *assigned]


def names_of(module):
    """Return the names that a module exports, defines, takes from its submodules, or had in an earlier release."""
    path = module.__name__
    names = {*getattr(module, "__all__", ()), *re.findall(rf"(?m)^python {re.escape(path)}\.(\w+)(?:\t|$)", RECORDED)}
    names |= {name for name, thing in vars(module).items() if getattr(thing, "__module__", "").startswith(path)}
    for statement in ast.parse(inspect.getsource(module)).body:
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef):  # a wrapper has another `__module__`
            names.add(statement.name)
        for target in getattr(statement, "targets", ()):
            names |= {node.id for node in ast.walk(target) if isinstance(node, ast.Name)}
    return names | {*inspect.get_annotations(module)}


def describe_class(path, cls):
    if inspect.isfunction(cls.__init__) and not RETURNED.fullmatch(cls.__name__):
        describe(f"{path}.__init__", cls.__init__)
    if issubclass(cls, Exception):
        print(f"python {path} has code {cls.code}")
        for base in cls.__mro__[1:-3]:
            if not base.__name__.startswith("_"):
                print(f"python {path} is a {base.__name__}")
    for name in {name for base in cls.__mro__ if is_ours(base) for name in attributes_of(base)}:
        if PROTOCOLS.fullmatch(name):
            print(f"python {path}.{name}")
        elif not name.startswith("_"):
            describe(f"{path}.{name}", getattr(cls, name, None))


def describe_module(path):
    module = importlib.import_module(path)
    for name in names_of(module):
        if name.startswith("_") or not hasattr(module, name):
            continue
        thing = getattr(module, name)
        if type(thing).__name__ != "TypeVar":
            describe(f"{path}.{name}", thing)
        if inspect.isclass(thing):
            describe_class(f"{path}.{name}", thing)


def describe_command(path, command):
    arguments, options = [], []
    for one in command.params:
        optional = "" if one.required else "="
        if one.param_type_name == "argument":
            arguments.append(f"ARG{len(arguments) + 1}{optional}")
        else:
            options += [f"{flag}{optional}" for flag in (*one.opts, *one.secondary_opts)]
            options += [f"${one.envvar}="] if one.envvar else []
    print(f"command {path}\t{' '.join([*arguments, '*', *options])}")
    for name, inner in getattr(command, "commands", {}).items():
        describe_command(f"{path} {name}", inner)


def describe_tool(*words):
    sys.argv = [*words, "--help"]
    with contextlib.redirect_stdout(io.StringIO()) as output, contextlib.suppress(SystemExit):
        runpy.run_module(words[0], run_name="__main__")
    flags = re.findall(r"\[(--[a-z-]+)", output.getvalue())
    print(f"command python -m {' '.join(words)}\t{' '.join(['*', *(f'{flag}=' for flag in flags)])}")


def describe_settings(path, schema, definitions=None):
    definitions = definitions or schema.get("$defs")
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    if fields := schema.get("properties"):
        names = [name if name in schema.get("required", ()) else f"{name}=" for name in fields]
        print(f"settings {path}\t* {' '.join(names)}")
        for name, field in fields.items():
            describe_settings(f"{path}/{name}", field, definitions)
    nested = [schema.get("items"), schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()]
    for inner in (*nested, *schema.get("anyOf", ())):
        if isinstance(inner, dict):
            describe_settings(path, inner, definitions)


for module_path in MODULES:
    if importlib.util.find_spec(module_path):
        describe_module(module_path)
describe_command("crdtkv", typer.main.get_command(app))
for tool in ("crdtkv.sim", "crdtkv.sim scale", "crdtkv.checking"):
    describe_tool(*tool.split())
describe_settings("datacenters.yaml", ClusterConfig.model_json_schema())
if importlib.util.find_spec("crdtkv.config.access"):
    describe_settings("access.yaml", importlib.import_module("crdtkv.config.access").AccessConfig.model_json_schema())
