"""`Lua`: Lua 5.1 with the globals that scripts have in Redis (`sandbox.lua`), and Redis's conversions of values.

No Python object reaches a script: functions take and return only values of Lua, and raise nothing.
"""

import hashlib
import json
import math
import secrets
from collections.abc import Callable
from functools import partial
from importlib.resources import files
from typing import Any, Final, NamedTuple

from lupa.lua51 import LuaMemoryError, LuaRuntime, lua_type

from crdtkv.resp.protocol.replies import Failure, Pairs, Reply, Score, Status, digits
from crdtkv.resp.protocol.table import Arguments

DEPTH_MAX: Final = 100
_COMPILED_MAX: Final = 256
#: Lua 5.1 does not collect garbage when an allocation fails, so a script must not find much of it.
_GARBAGE_BYTES_MAX: Final = 8 * 1024 * 1024
_FLAGS: Final = {b"no-writes", b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys"}


class ScriptError(Exception):
    """A script does not compile, or has raised an error; the text is that of the reply."""


class Script(NamedTuple):
    """A function of Lua, and whether its first line has the flag `no-writes`."""

    function: Any
    is_read_only: bool


class Lua:
    """One interpreter; `call` carries out a command."""

    def __init__(self, call: Callable[[Arguments], Reply], memory_max: int) -> None:
        self._command = call
        self._memory_max = memory_max
        self._runtime = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_no_attribute,
            max_memory=memory_max,
        )
        self._runtime.globals()[b"math"][b"randomseed"](secrets.randbits(31))  # or all processes draw alike
        host: dict[bytes, Callable[..., Any]]
        host = {b"call": self._call, b"sha1hex": _sha1hex, b"encode": _json_text, b"decode": self._json_value}
        functions = self._runtime.table_from({name: partial(_outcome, function) for name, function in host.items()})
        sandbox = self._runtime.execute(files("crdtkv.resp.scripting").joinpath("sandbox.lua").read_bytes(), functions)
        self._null, self._compile, self._run = sandbox[b"null"], sandbox[b"compile"], sandbox[b"run"]
        self._compiled: dict[bytes, Script] = {}

    def compiled(self, digest: bytes, source: bytes) -> Script:
        """Return a script. Raises `ScriptError`."""
        if self._runtime.get_memory_used() > _GARBAGE_BYTES_MAX:
            self._runtime.gccollect()
        script = self._compiled.get(digest)
        if script is None:
            if len(self._compiled) >= _COMPILED_MAX or self._runtime.get_memory_used() > _GARBAGE_BYTES_MAX:
                self._compiled.clear()
            flags, source = _without_shebang(source)
            # A line break in front makes bytecode a syntax error.
            function, problem = self._compile(b"\n" + source if source.startswith(b"\x1b") else source)
            if function is False:
                raise ScriptError(f"ERR Error compiling script (new function): {_text(problem)}")
            script = self._compiled[digest] = Script(function, b"no-writes" in flags)
        return script

    def run(self, script: Script, keys: Arguments, arguments: Arguments) -> Reply:
        """Return the reply of a script. Raises `ScriptError`."""
        try:
            is_ok, result = self._run(script.function, *map(self._runtime.table_from, (keys, arguments)))
            if is_ok:
                return _reply(result, 0)
        except (LuaMemoryError, MemoryError):
            result = b"not enough memory"
        if result == b"not enough memory":
            raise ScriptError(f"ERR the script needs more than {self._memory_max} bytes of memory: nothing was applied")
        problem = dict(result.items()).get(b"err") if lua_type(result) == "table" else None
        if isinstance(problem, bytes):
            raise ScriptError(_text(problem))
        raise ScriptError(f"ERR {_text(result) if isinstance(result, bytes) else 'unknown error'}")

    def _call(self, *arguments: object) -> Any:
        if not arguments:
            raise ScriptError("ERR Please specify at least one argument for this redis lib call")
        if not all(type(one) in (bytes, int, float) for one in arguments):
            raise ScriptError("ERR Lua redis lib command arguments must be strings or integers")
        reply = self._command([one if isinstance(one, bytes) else b"%.17g" % one for one in arguments])  # type: ignore[str-format]
        if isinstance(reply, Failure):
            raise ScriptError(reply.text)
        return self._value(reply)

    def _value(self, reply: Reply) -> Any:
        """Return a reply as a script gets it: as it is in RESP2."""
        if reply is None or isinstance(reply, bytes | int):
            return False if reply is None else reply
        if isinstance(reply, Status):
            return self._runtime.table_from({b"ok": reply.text.encode()})
        if isinstance(reply, Score):
            return digits(reply.number)
        items: list[Any]
        if isinstance(reply, dict | Pairs):
            items = [part for pair in (reply.items() if isinstance(reply, dict) else reply.pairs) for part in pair]
        else:
            items = sorted(reply) if isinstance(reply, set) else [*reply]
        return self._runtime.table_from([self._value(item) for item in items])

    def _json_value(self, text: object) -> Any:
        if not isinstance(text, bytes):
            raise ScriptError("bad argument #1 to 'decode' (string expected)")
        try:
            return self._from_json(json.loads(text.decode(errors="surrogateescape"), parse_int=float, strict=False))
        except (ValueError, RecursionError) as error:
            raise ScriptError(f"Expected value but found invalid JSON: {error}") from None

    def _from_json(self, value: Any) -> Any:
        if isinstance(value, dict):
            return self._runtime.table_from(
                {self._from_json(name): self._from_json(one) for name, one in value.items()}
            )
        if isinstance(value, list):
            return self._runtime.table_from([self._from_json(one) for one in value])
        if isinstance(value, str):
            return value.encode(errors="surrogateescape")
        return self._null if value is None else value


def _outcome(function: Callable[..., Any], *arguments: object) -> tuple[bool, Any]:
    """Return whether a function has succeeded, and its result or its error. An exception would be a Python object."""
    try:
        return True, function(*arguments)
    except ScriptError as error:
        return False, str(error).encode(errors="replace")
    except (LuaMemoryError, MemoryError):
        return False, b"ERR not enough memory"
    except Exception as error:
        return False, b"ERR unexpected %b" % type(error).__name__.encode()


def _no_attribute(*_: object) -> None:
    raise AttributeError


def _without_shebang(source: bytes) -> tuple[set[bytes], bytes]:
    if not source.startswith(b"#!"):
        return set(), source
    line, newline, rest = source.partition(b"\n")
    engine, *options = line.split()
    flags = {flag for option in options for flag in option.removeprefix(b"flags=").split(b",") if flag}
    if engine != b"#!lua" or not flags <= _FLAGS:
        raise ScriptError(f"ERR Unexpected engine or flag in script shebang: {_text(line)}")
    return flags, newline + rest


def _reply(value: Any, depth: int) -> Reply:
    """Return the reply for a value of Lua. No metamethod is called."""
    if isinstance(value, bool):
        return 1 if value else None
    if isinstance(value, int | float):
        return int(value) if -(2**63) <= value < 2**63 else -(2**63)
    if lua_type(value) != "table":
        return value if isinstance(value, bytes) else None
    if depth == DEPTH_MAX:
        raise ScriptError("ERR reached lua stack limit")
    return _table_reply(dict(value.items()), depth)


def _table_reply(fields: dict[Any, Any], depth: int) -> Reply:
    for name, kind in ((b"err", Failure), (b"ok", Status)):
        if isinstance(fields.get(name), bytes):
            return kind(_text(fields[name]))
    if type(fields.get(b"double")) in (int, float):
        return Score(float(fields[b"double"]))
    if isinstance(fields.get(b"big_number"), bytes):
        return bytes(fields[b"big_number"])
    for name in (b"map", b"set"):
        if lua_type(fields.get(name)) == "table":
            found = {_word(one): _reply(inner, depth + 1) for one, inner in fields[name].items()}
            return found if name == b"map" else {*found}
    items: list[Reply] = []
    while len(items) + 1 in fields:
        items.append(_reply(fields[len(items) + 1], depth + 1))
    return items


def _word(value: Any) -> bytes:
    """Return a string or a number as text; anything else is empty."""
    return value if isinstance(value, bytes) else b"%.14g" % value if type(value) in (int, float) else b""


def _json_text(value: Any, depth: int = 0) -> bytes:
    """Return what `cjson.encode` does."""
    if isinstance(value, bool):
        return b"true" if value else b"false"
    if isinstance(value, int | float):
        if not math.isfinite(value):
            raise ScriptError("Cannot serialise number: must not be NaN or Inf")
        return b"%.14g" % value
    if isinstance(value, bytes):
        text = json.dumps(value.decode("latin-1"), ensure_ascii=False)
        return text.replace("/", "\\/").replace("\x7f", "\\u007f").encode("latin-1")
    if value is None or lua_type(value) == "userdata":
        return b"null"
    if lua_type(value) != "table" or depth == DEPTH_MAX:
        raise ScriptError(f"Cannot serialise {lua_type(value)}: type not supported, or excessive nesting")
    return _json_table(dict(value.items()), depth + 1)


def _json_table(fields: dict[Any, Any], depth: int) -> bytes:
    if not all(type(name) in (bytes, int, float) for name in fields):
        raise ScriptError("Cannot serialise table: table key must be a number or string")
    if fields and all(type(name) is int and name > 0 for name in fields):
        if max(fields) > max(10, 2 * len(fields)):
            raise ScriptError("Cannot serialise table: excessively sparse array")
        return b"[%b]" % b",".join([_json_text(fields.get(at), depth) for at in range(1, max(fields) + 1)])
    names = [_json_text(_word(name)) for name in fields]
    values = [_json_text(one, depth) for one in fields.values()]
    return b"{%b}" % b",".join([b"%b:%b" % pair for pair in zip(names, values, strict=True)])


def _sha1hex(text: Any) -> bytes:
    return hashlib.sha1(_word(text), usedforsecurity=False).hexdigest().encode()


def _text(message: bytes) -> str:
    return message[:4096].decode(errors="replace")
