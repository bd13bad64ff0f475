"""Group commit: changes of one kind that wait for the same key run on one draft, and share its write.

A commit takes up to three sequential fsyncs. With one for each command, the last of N clients would wait for 3 N.

The change that has the key's turn leads the group. The others find their outcome when their own turn comes, or lead a
group themselves if they have none yet.
"""

import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final

from crdtkv.crdt.sequences import STEPS_MAX
from crdtkv.errors import CrdtkvError, Forbidden, GuardFailed, InvalidRequest, ValueTooLarge, WriteTimeout
from crdtkv.resp.stored.draft import Draft

MEMBERS_MAX: Final = 64
#: No further member runs after so many effects, or so long: the group must fit into one write and one turn.
EFFECTS_MAX: Final = STEPS_MAX // 2
COMPUTE_MAX_S: Final = 0.1
#: The refusals of a commit that one member may have caused. Each member then tries alone.
_OF_ONE_MEMBER: Final = (InvalidRequest, ValueTooLarge, Forbidden)


@dataclass(eq=False)
class Member:
    """A change that waits, and its outcome once it `is_done`. One without a `kind` is committed alone.

    If it `is_partial`, it has no other effects than those on its draft, which may be a `PartialDraft`.
    """

    key: bytes
    kind: object
    change: Callable[[Draft], Awaitable[Any]]
    is_partial: bool = False
    is_done: bool = False
    result: Any = None
    error: CrdtkvError | None = None


class Groups:
    """The changes of one user that wait in a gateway."""

    def __init__(self) -> None:
        self._waiting: dict[tuple[bytes, object], dict[Member, None]] = {}

    @contextlib.contextmanager
    def offering(self, member: Member) -> Iterator[None]:
        """Let other changes take one into their groups."""
        name = member.key, member.kind
        self._waiting.setdefault(name, {})[member] = None
        try:
            yield
        finally:
            del self._waiting[name][member]
            if not self._waiting[name]:
                del self._waiting[name]

    def led_by(self, leader: Member) -> list[Member]:
        """Return a group. Call it before reading the key, so that no member sees a state from before it arrived."""
        if leader.kind is None:
            return [leader]
        waiting = self._waiting[leader.key, leader.kind]
        others = (one for one in waiting if one is not leader and one.kind is not None and not one.is_done)
        return [leader, *islice(others, MEMBERS_MAX - 1)]


async def carry_out(members: list[Member], commit: Callable[[], Awaitable[None]]) -> None:
    """Commit the effects of members that have run. Those that are not done then must try again."""
    try:
        await commit()
    except GuardFailed:
        pass
    except CrdtkvError as error:
        if members[1:] and isinstance(error, _OF_ONE_MEMBER) and not error.maybe_applied:
            for member in members:
                member.kind = None
        else:
            _end(members, error)
    except BaseException:  # the leader was canceled, but its write may still be applied
        _end(members, WriteTimeout(0, 1))
        raise
    else:
        _end(members, None)


async def run_group(group: list[Member], draft: Draft) -> list[Member]:
    """Run as many members as can share a commit, and return them. Raises the error of the leader's change."""
    until_s = time.monotonic() + COMPUTE_MAX_S
    group[0].result = await group[0].change(draft)
    for count, member in enumerate(group[1:], 1):
        if len(draft.effects) >= EFFECTS_MAX or time.monotonic() >= until_s:
            return group[:count]
        if not await _joins(member, draft):
            draft.begin(draft.snapshot, ())
            return await run_group(group[:count], draft)
    return group


async def _joins(member: Member, draft: Draft) -> bool:
    """Run a member after others; return False if it might have fared differently after their commit."""
    was_conditional = draft.is_conditional
    try:
        member.result = await member.change(draft)
    except CrdtkvError:
        return False
    return draft.is_conditional == was_conditional


def _end(members: list[Member], error: CrdtkvError | None) -> None:
    for member in members:
        member.is_done, member.error = True, error
