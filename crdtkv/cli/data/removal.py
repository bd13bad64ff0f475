"""What a verb that removes something finds under a key, so that it reports only what it did.

A removal succeeds whether or not there was anything to remove, and values of different types share names. So these
verbs read first. They write in any case: the read may have missed a value, or may not be allowed or possible at all.
"""

from collections.abc import Awaitable, Sequence
from typing import Any, NamedTuple, TypeVar

from crdtkv.cli.output import complain, shown
from crdtkv.client.bucket import Bucket
from crdtkv.client.codecs import CBOR
from crdtkv.client.handles import Handle
from crdtkv.client.internal import ref_of
from crdtkv.client.values import element_bytes
from crdtkv.encoding.json_text import member_text
from crdtkv.errors import Forbidden, InvalidRequest, Overloaded, ReadTimeout, Unavailable

T = TypeVar("T")

#: The failures of a read after which a write may still be possible.
_UNREAD = (Forbidden, Overloaded, ReadTimeout, Unavailable)


class Target(NamedTuple):
    """The value that a verb acts on. `exists` is None if it could not be read; `caveat` is what the verb may miss."""

    type_tag: str
    exists: bool | None
    caveat: str = ""

    def warn(self) -> None:
        """Print the caveat, if there is one."""
        if self.caveat:
            complain(self.caveat)


async def target_of(bucket: Bucket[Any], key: str, given: str | None, types: Sequence[str]) -> Target:
    """Return the value of the given type, or else the one of `types` that a key has.

    In doubt it is the first of them, which is what scripts for earlier releases mean.

    Raises:
        InvalidRequest: the key has several of the other types.
    """
    default = given or types[0]
    try:
        if given is not None and (await bucket.of_type(given, key).entry()).exists:
            return Target(given, True)
        found = await bucket.types_of(key)
    except _UNREAD as error:
        caveat = f"the type of {shown(key)} could not be read ({error}): choose another type with --type"
        return Target(default, None, "" if given else caveat)
    fitting = [one for one in found if one == given or (given is None and one in types)]
    if not fitting:
        return Target(default, False, f"{shown(key)} exists only {_as(found)}, which was not changed" if found else "")
    if len(fitting) == 1:
        return Target(fitting[0], True)
    if default not in fitting:
        raise InvalidRequest(f"{shown(key)} exists {_as(fitting)}: choose one with --type")
    fitting.remove(default)
    return Target(default, True, f"{shown(key)} still exists {_as(fitting)}: choose another type with --type")


async def if_readable(read: Awaitable[T]) -> T | None:
    """Return the result of a read; None if it fails although a write may be possible."""
    try:
        return await read
    except _UNREAD:
        return None


def distinct(members: Sequence[Any]) -> list[Any]:
    """Return members without those that the store takes for the same; 1, 1.0 and True are different."""
    return [*{element_bytes(member, CBOR): member for member in members}.values()]


async def absent_among(handle: Handle[Any], members: Sequence[Any]) -> list[Any] | None:
    """Return the members that a set or board does not have; None if it cannot be read."""
    is_board = ref_of(handle).type_tag == "board"
    elements = [element_bytes(member, CBOR) for member in members]
    answers = await if_readable(ref_of(handle).query("scores" if is_board else "has", elements, None, None))
    if answers is None:
        return None
    return [
        member for member, found in zip(members, answers, strict=True) if (found is None if is_board else not found)
    ]


def warn_of_absent(name: str, members: Sequence[Any] | None) -> None:
    """Name the members that were not there to be removed."""
    if members:
        complain(f"{name} has no member {', '.join(map(member_text, members))}")


def _as(types: Sequence[str]) -> str:
    return " and ".join(f"as {one}" for one in types)
