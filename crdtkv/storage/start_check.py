"""`StartCheck`: decides whether a store continues the node's last run. Both hosts run it before they build the core.

- *Proven*: the run marker shows that no commit is missing, or the node shut down cleanly and the topology bucket knows
  of no later start. The node keeps its actors. A sole node needs the marker: its NATS may have been copied with it.
  So may that of a whole data center, so without the marker the core seeks more evidence (`node.enrollment.reboot`).
- *Outdated*: the marker or the bucket holds a durable position that the store lacks. The node takes a new incarnation.
- *Unproven* otherwise. The start counts as a power loss: the node takes a new actor, and asks its peers
  (`node.enrollment.continuity`).
"""

from dataclasses import replace
from typing import NamedTuple

from crdtkv.storage import identity, positions, rows
from crdtkv.storage.identity import Identity, IdentityRecord, Owner
from crdtkv.storage.store import Store


class Marked(NamedTuple):
    """The last committed and durable positions that this machine has seen since it booted; empty if unknown."""

    committed: bytes = b""
    durable: bytes = b""


class StartCheck:
    """One start. `establish` and `conclude` leave their result durable, or raise `StorageError`."""

    def __init__(self, record: IdentityRecord, owner: Owner, marked: Marked) -> None:
        self._record = record
        self._owner = owner
        self._marked = marked

    def establish(self, store: Store, fresh_incarnation: int, boot: str) -> Identity:
        """Count the start, and note an unclean end that the marker does not account for."""
        was_clean = not (self._record.read() or {}).get("boot")
        # The prefix makes a run of an older release, which updates no marker, count as one of another boot.
        who = identity.establish(self._record, store, self._owner, fresh_incarnation, f"marked {boot}")
        if not was_clean:
            self._require_marker(store, who)
        return who

    def conclude(
        self, store: Store, who: Identity, starts: int, recorded: bytes, fresh_incarnation: int, is_sole: bool = False
    ) -> Identity:
        """Return the identity to serve under.

        `starts` and `recorded` are the start count and the position in the topology bucket; 0 and b"" if unknown.
        """
        for witness, position in (("this machine", self._marked.durable), ("the topology bucket", recorded)):
            if positions.has_lost(store, who.incarnation, position):
                reason = f"{witness} has seen commits that the store lacks: it is an older copy"
                who = replace(who, incarnation=fresh_incarnation, renewed_because=reason, is_replacement=True)
                identity.persist(self._record, store, self._owner, who)
        if (is_sole or not starts) and store.get(rows.POSITION) is not None:
            self._require_marker(store, who)
        return who

    def is_rebooted(self, store: Store) -> bool:
        """Return whether the marker fails to show that the store has all commits of the last run."""
        return not positions.continues(store, self._marked.committed)

    def _require_marker(self, store: Store, who: Identity) -> None:
        if who.renewed_because is None and self.is_rebooted(store):
            store.put(rows.POWER_LOSS, rows.IS_NEW)
            store.commit()
            store.sync()
