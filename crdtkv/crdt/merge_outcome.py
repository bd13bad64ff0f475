"""What a restore does to a key, as the operator is told."""

from typing import Final

from crdtkv.crdt.entry import Entry

WRITTEN: Final = "written"
UNCHANGED: Final = "unchanged"
SUPERSEDED: Final = "superseded"


def merge_outcome(present: Entry, restored: Entry) -> str:
    """Return whether merging `restored` changes the value, finds it there, or loses against a newer one."""
    before = present.state.to_wire()
    if present.merge(restored).state.to_wire() != before:
        return WRITTEN
    return UNCHANGED if restored.state.to_wire() == before else SUPERSEDED
