"""`WriteActor`: the actors under which a node mints dots.

An actor is an incarnation of the node, and the number of its renewals. Counters are per key: the next dot of a key is
one above the highest that the stored entry has seen. So if a node drops an entry that has dots of its own, it loses its
counter of that key. It may drop such an entry only if it does not write *new* keys under that actor any more; so it
renews its actor in the same commit. For tombstones that happens about once per grace period. It is no new incarnation:
no data was lost, and the node stays a member of the ring.

A key that the node has written before is continued under the actor that its entry names, renewed or not. So an entry
has one actor of each node, however old it becomes. Only a node that has missed a collection can bring back an actor
whose counter was dropped. Such a key shows itself: it brings own dots that this disk does not know. So the key is
noted, and its older actors are not continued.

A power loss may take writes that other replicas have received. Their dots must not be used again, and nobody knows of
which keys they are. So the node writes all keys under a new actor from then on.

A sole node may never be able to prove a start, and no replica has what it has lost. A new actor only keeps its writes
apart from those in backups of other copies of its directory. So a key that has `SOLE_ACTORS_MAX` gets a *shared* actor,
which every later start continues. Only its dots can stand for different writes in two copies, and its name tells a
restore so (`backup.later_writes`).

A reboot of a whole data center may hide a rollback (`enrollment.reboot`). The node then takes a new actor as well, but
once the others have confirmed its disk, it continues the earlier ones in keys that have `REBOOT_ACTORS_MAX`.

The dots of a tentative write reach other replicas before this store. While its key is `reserved`, they are no sign of
lost data, and any other operation of this node on the key takes a new actor.

A floor for the counters cannot replace renewals: it would leave gaps in contexts, and hide lost writes.
"""

from collections.abc import Callable
from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.ids import Actor, actor_name, is_shared, renewals_of, shared_actor_name, with_own_share
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all

#: With so many actors and a shared one, a counter is still a small entry.
SOLE_ACTORS_MAX: Final = 8
#: The actors of all nodes count.
REBOOT_ACTORS_MAX: Final = 8


class WriteActor:
    """The write actors of one node; `name` is that of new keys, renewed at `renewed_ms` by the node's wall clock."""

    def __init__(self, store: Store, node: str, incarnation: int) -> None:
        """Continue under the last actor of this incarnation."""
        self._store = store
        self._node = node
        self.incarnation = incarnation
        self._renewals = 0
        self.renewed_ms = 0
        #: The first renewal whose actor may be continued; for some keys a later one.
        self._continued_from = 0
        self._from: dict[bytes, int] = {}
        #: The first renewal since a reboot that may have been a rollback, and whether that is still unconfirmed.
        self._rebooted_from = 0
        self.is_in_doubt = False
        #: By storage key: the actor of tentative writes (`open_offers`).
        self.reserved: dict[bytes, Actor] = {}
        #: Whether the cluster is known to have no other node, and its version has shared actors.
        self.is_sole: Callable[[], bool] = lambda: False
        value = store.get(rows.ACTOR)
        is_mine = value is not None and int.from_bytes(value[:8], "big") == incarnation
        if value is not None and is_mine:
            self._renewals = int.from_bytes(value[8:16], "big")
            self.renewed_ms = int.from_bytes(value[16:24], "big")
            # Earlier versions did not note the keys that must not be continued.
            self._continued_from = int.from_bytes(value[24:32], "big") if len(value) > 24 else self._renewals
            self._rebooted_from = int.from_bytes(value[32:40], "big")
        self.name: Actor = actor_name(node, incarnation, self._renewals)
        self._first = actor_name(node, incarnation)
        self._load()
        if not is_mine:
            self._forget_all()

    @property
    def forms(self) -> tuple[Actor, Actor]:
        """The names under which new keys are written: `name`, and its form in bounded counters."""
        return self.name, with_own_share(self.name)

    @property
    def continued_from(self) -> int:
        """The first renewal whose actor may be continued; it changes with every unproven start."""
        return self._continued_from

    def name_for(self, storage_key: bytes, context: CausalContext) -> Actor:
        """Return the actor of the next dot of a key whose entry has this context: the last own one in it, or `name`."""
        if not self._renewals:
            return self.name
        own = [(renewals_of(actor), actor) for actor in context.actors() if actor.startswith(self._first)]
        renewals, last = max(own, default=(-1, ""))
        if renewals >= self._from.get(storage_key, self._continued_from):
            return last if renewals >= self._rebooted_from or self._spares(context) else self.name
        if len(own) < SOLE_ACTORS_MAX or storage_key in self._from or not self.is_sole():
            return self.name
        if is_shared(last):
            return last
        skipped = self._continued_from - 1  # by `power_lost`; a node with peers does not continue it
        return shared_actor_name(self._node, self.incarnation, skipped) if skipped > renewals else self.name

    def _spares(self, context: CausalContext) -> bool:
        """Return whether a key is spared the new actor of a reboot."""
        return not self.is_in_doubt and len([*context.actors()]) >= REBOOT_ACTORS_MAX

    def with_all_writes(self, storage_key: bytes, context: CausalContext) -> list[Actor]:
        """Return the own actors of a key of which no other node can have a later write."""
        if self.is_sole():
            return [actor for actor in context.actors() if actor.startswith(self._first)]
        return [self.name_for(storage_key, context)]

    def unreserved_name_for(self, storage_key: bytes, context: CausalContext, wall_ms: int) -> Actor:
        """Return the actor of a dot that is stored at once; see `name_for`."""
        self.abandon(storage_key, wall_ms)
        return self.name_for(storage_key, context)

    def abandon(self, storage_key: bytes, wall_ms: int, has_entry: bool = True) -> None:
        """Continue a reserved key under another actor, in the store's current batch.

        A key without an entry needs no note: it is new, and `has_lost` notes it if the reserved dots turn up.
        """
        actor = self.reserved.pop(storage_key, None)
        if actor == self.name:
            self.renew(wall_ms)
        if actor is not None and has_entry:
            self._give_up(storage_key)

    def has_lost(
        self, storage_key: bytes, known: CausalContext, incoming: CausalContext, is_exclusive: bool = False
    ) -> bool:
        """Return whether an entry from elsewhere has seen dots of this incarnation that this disk has lost.

        `known` is the context of the stored entry. Dots that may have been dropped with an earlier entry of the key are
        no loss: they are noted, in the store's current batch. Nor are those of actors from before a power loss, unless
        the key `is_exclusive`: then no write left this node before it was synced (`crdt.registry`).
        """
        for actor in incoming.actors():
            if not actor.startswith(self._first):
                continue
            renewals, before = renewals_of(actor), known.highest(actor)
            if incoming.highest(actor) <= before or actor == self.reserved.get(storage_key):
                continue
            if renewals < self._continued_from:
                if is_exclusive and before > 0:
                    return True
                continue
            is_continued = before > 0 and renewals >= self._from.get(storage_key, self._continued_from)
            if renewals >= self._renewals or is_continued:
                return True
            self._give_up(storage_key)
        return False

    def lead_of(self, incoming: CausalContext) -> int:
        """Return by how many renewals a context is ahead of this disk: another copy of it has made them."""
        own = [renewals_of(actor) for actor in incoming.actors() if actor.startswith(self._first)]
        return max([self._renewals, *own]) - self._renewals

    def brings_back(self, known: CausalContext, incoming: CausalContext) -> bool:
        """Return whether an entry from elsewhere has seen own dots that this store lacks, and so its outbox too."""
        return any(
            actor.startswith(self._first) and incoming.highest(actor) > known.highest(actor)
            for actor in incoming.actors()
        )

    def is_named_in(self, encoded: bytes) -> bool:
        """Return whether an entry may have seen dots of this incarnation, judged from its bytes."""
        return self._first.encode() in encoded

    def dropped(self, storage_key: bytes) -> None:
        """Forget what was noted of a key whose entry is dropped, in the store's current batch."""
        if self._from.pop(storage_key, None) is not None:
            self._store.delete(rows.names_row(storage_key))

    def begin(self, incarnation: int) -> None:
        """Write as a new incarnation from now on."""
        self._forget_all()
        self.incarnation = incarnation
        self._renewals = self._continued_from = self._rebooted_from = 0
        self.renewed_ms = 0
        self.name = self._first = actor_name(self._node, incarnation)

    def renew(self, wall_ms: int) -> None:
        """Write new keys under a new actor from now on; in the store's current batch."""
        self._renewals += 1
        self.renewed_ms = wall_ms
        self.name = actor_name(self._node, self.incarnation, self._renewals)
        numbers = [self.incarnation, self._renewals, wall_ms, self._continued_from]
        if self._rebooted_from:
            numbers.append(self._rebooted_from)
        self._store.put(rows.ACTOR, b"".join(number.to_bytes(8, "big") for number in numbers))

    def power_lost(self, step: int, wall_ms: int) -> None:
        """Write all keys under a new actor from now on, in the store's current batch.

        `step` is a random number above 0: this very renewal may be lost in the next power loss, after its use.
        """
        self._forget_all()  # notes of keys that may be continued from an earlier actor on
        self._renewals += step
        self._continued_from = self._renewals + 1
        self.renew(wall_ms)

    def rebooted(self, step: int, wall_ms: int) -> None:
        """Prefer a new actor from now on, in the store's current batch; `step` is as for `power_lost`."""
        self._renewals += step
        self._rebooted_from = self._renewals + 1
        self.renew(wall_ms)

    def _give_up(self, storage_key: bytes) -> None:
        """Continue no actor from before the last renewal for this key."""
        self._from[storage_key] = self._renewals
        self._store.put(rows.names_row(storage_key), self._renewals.to_bytes(8, "big"))

    def _forget_all(self) -> None:
        for storage_key in list(self._from):
            self.dropped(storage_key)

    def _load(self) -> None:
        for row, value in scan_all(self._store, *rows.NAMES_RANGE):
            self._from[rows.storage_key_in(row)] = int.from_bytes(value, "big")
