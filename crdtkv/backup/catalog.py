"""`Catalog`: creates, lists and deletes the backups that nodes keep on their own disks."""

import asyncio
import contextlib
from collections.abc import Iterable
from typing import Any, NamedTuple

from crdtkv.client.client import Client
from crdtkv.client.internal import clock_of
from crdtkv.errors import InvalidRequest, StorageError

#: For this long, creating a backup again completes it on the nodes that missed it.
RETRY_WITHIN_S = 3600.0


class Listing(NamedTuple):
    """The copies that nodes reported, and the nodes that did not answer."""

    copies: list[dict[str, Any]]
    silent: list[str]


class Catalog:
    """The backups in the data centers of some clients."""

    def __init__(self, clients: Iterable[Client]) -> None:
        self._clients = list(clients)

    async def listing(self, name: str = "") -> Listing:
        """Return the copies of one backup, or of all."""
        return await self._ask("list", name)

    async def create(self, name: str) -> tuple[Listing, int]:
        """Create a backup on the nodes that lack it; also return how many copies existed before.

        Raises:
            InvalidRequest: an older backup has this name; nothing was created.
        """
        made = [one["made_at_s"] for one in (await self.listing(name)).copies if one["made_at_s"] is not None]
        if made and (await clock_of(self._clients[0])).now_s() - min(made) > RETRY_WITHIN_S:
            raise InvalidRequest(f"backup {name!r} already exists: choose another name, or delete it first")
        return await self._ask("create", name), len(made)

    async def delete(self, name: str) -> list[str]:
        """Delete a backup from the nodes that have it; return the nodes that did not answer.

        Raises:
            InvalidRequest: no node has it.
            StorageError: a node still has it.
        """
        before = await self.listing(name)
        if not before.copies and not before.silent:
            raise InvalidRequest(f"no node has a backup {name!r}: see `crdtkv backup list`")
        for client in self._clients:
            with contextlib.suppress(InvalidRequest):  # from nodes without a copy; the others still delete theirs
                await client.backups("delete", name)
        after = await self.listing(name)
        if after.copies:
            nodes = ", ".join(one["node"] for one in after.copies)
            raise StorageError(f"backup {name!r} could not be deleted on {nodes}: see the node logs")
        return after.silent

    async def _ask(self, action: str, name: str) -> Listing:
        answers = await asyncio.gather(*(client.backups(action, name) for client in self._clients))
        nodes = {node: copies for answer in answers for node, copies in answer.items()}
        found = [one for copies in nodes.values() for one in copies or () if name in ("", one["name"])]
        found.sort(key=lambda one: (one["name"], one["datacenter"], one["node"]))
        return Listing(found, [node for node, copies in nodes.items() if copies is None])
