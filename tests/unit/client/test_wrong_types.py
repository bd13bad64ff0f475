"""Every argument of every public method, with values of every kind: the call works, or raises an error of ours.

Compiled modules enforce their annotations, so what a user passes must be checked before it meets one.
"""

import enum
import inspect
from collections.abc import AsyncIterator
from decimal import Decimal

import pytest

import crdtkv
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import identity_of

ODD = [None, True, 7, 1.5, 10**400, "x", b"x", bytearray(b"x"), [7], {7: 7}, {"x": object()}, object(), Decimal(1)]
ODD += [enum.StrEnum("Text", "x").x, enum.IntEnum("Number", "x").x]
#: A valid value for each required parameter; the others take a name.
VALID = {
    **dict.fromkeys(["ttl", "number", "score", "amount", "low", "high", "partition", "cluster_version"], 5),
    **{name: {"k": 1} for name in ["values", "scores"]},
    **dict.fromkeys(["function", "callback"], bool),
    "keys": ["k"],
    "type_tag": "set",
    "identity": identity_of("default", "register", "k"),
}
SUBJECTS = {
    "client": lambda kv: kv,
    "session": lambda kv: kv.session(),
    "lww bucket": lambda kv: kv.lww(),
    **{type_tag: lambda kv, type_tag=type_tag: kv.of_type(type_tag, "k") for type_tag in TYPES},
}


def calls(method, valid):
    """Yield the name of a parameter, an odd value, and arguments in which all else is valid."""
    parameters = [one for one in inspect.signature(method).parameters.values() if one.kind != one.VAR_KEYWORD]
    usual = {one.name: valid.get(one.name, "k") if one.default is one.empty else one.default for one in parameters}
    for name in usual:
        for odd in ODD:
            given = usual | {name: odd}
            keywords = {one.name: given.pop(one.name) for one in parameters if one.kind == one.KEYWORD_ONLY}
            yield name, odd, given.values(), keywords


async def finish(result):
    if inspect.isawaitable(result):
        result = await result
    if isinstance(result, AsyncIterator):
        await anext(result, None)
        await result.aclose()


async def foreign_errors(methods, valid):
    found = {}
    for title, method in methods:
        special = {"update": {"change": bool}, "restore": {"entry": b"x"}}.get(title, {})
        for name, odd, arguments, keywords in calls(method, valid | special):
            try:
                await finish(method(*arguments, **keywords))
            except crdtkv.CrdtkvError:
                pass
            except Exception as error:
                found.setdefault(f"{title}({name})", f"{odd!r:.20}: {error!r}")
    return found


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("subject", SUBJECTS)
async def test_methods_raise_only_our_errors(subject):
    async with crdtkv.embedded() as kv:
        valid = VALID | {"written": await kv.put("k", 1), "entry": await kv.entry("k")}
        methods = [one for one in inspect.getmembers(SUBJECTS[subject](kv), inspect.ismethod) if one[0][0] != "_"]
        assert await foreign_errors(methods, valid) == {}
