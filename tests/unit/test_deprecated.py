"""Names and forms of 0.1.0 that must keep their meaning. `tests/upgrade` checks that none is missing."""

import pickle

import pytest

from crdtkv import Overloaded
from crdtkv.admin.metrics import exposition
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.version_vector import VersionVector
from tests.unit.node.several_nodes import Ring

CONTEXT = CausalContext(VersionVector({"a": 2}), [Dot("b", 4)])


def test_overloaded_needs_no_message():
    assert (str(Overloaded()), Overloaded().retry_after_s) == ("overloaded", 0)


class Pickled:
    """Pickles as an instance of a class with the given state."""

    def __init__(self, cls, state):
        self._reduced = cls, (), state

    def __reduce__(self):
        return self._reduced


@pytest.mark.parametrize(
    "stored",
    [
        CONTEXT,
        Pickled(
            CausalContext,
            (None, {"vector": Pickled(VersionVector, (None, {"_counters": {"a": 2}})), "cloud": CONTEXT.cloud}),
        ),
        Pickled(CausalContext, {"vector": Pickled(VersionVector, {"counters": {"a": 2}}), "cloud": CONTEXT.cloud}),
    ],
    ids=["current", "0.1.0", "compiled 0.2.0"],
)
def test_a_pickled_context_loads(stored):
    assert pickle.loads(pickle.dumps(stored)) == CONTEXT


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("merkle_visits", "merkle_exchanges"),
        ("merkle_mended", "merkle_repaired"),
        ("watch_changes_told", "watch_changes_sent"),
        ("geo_resends", "outboxes_lost"),
    ],
)
def test_a_deprecated_counter_follows_its_replacement(old, new):
    core = Ring(1).cores["eu-1"]
    core.stats.count(new, 7)
    assert core.status()["counters"][old] == 7
    assert f"\ncrdtkv_{old}_total 7.0\n" in exposition(core, []).decode()
