"""`ValueEntry` parses its context on first use."""

import copy

from crdtkv.causality.dot import Dot
from crdtkv.client.entry import ReadContext, ValueEntry
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of


def test_a_copy_has_the_context_although_it_was_never_read():
    key = identity_of("default", "register", "k")
    entry = Entry.empty("register").delta("put", [b"\x07"], Event(Dot("eu-1.00", 1), 5))
    copied = copy.copy(ValueEntry(key, entry, entry.state))
    assert (copied.value, copied.context) == (7, ReadContext(key, entry.context))
