"""Every planted bug still fits the product. `make night` checks that random runs detect them."""

import pytest

from crdtkv.node.kernel.world import GroupCommit
from crdtkv.sim.runs.runner import run_plan

from .planted_bugs import BUGS, CLASSES_OF, MISFITS
from .planting import replaced
from .scripts import call, script
from .traits import profile_of

pytestmark = pytest.mark.interpreted

PLAN = script(
    call(0.0, "put", "x", level="EACH_QUORUM"),
    call(0.1, "get"),
    call(0.2, "increment", 1, type="counter", ttl_ms=60_000),
    datacenters=2,
    nodes=2,
)
#: The bugs that any replicated write exposes, and the invariants they violate.
DETECTED = {
    "acknowledged_when_this_data_center_has_it": "level",
    "blind_put_that_trusts_the_clocks": "superseding",
    "outbox_row_deleted_on_the_streams_ack": "outbox",
    "released_before_its_own_commit": "durability",
    "stream_acked_before_applying": "stream-ack",
}


def test_the_script_passes_without_a_bug():
    assert run_plan(PLAN).failure is None


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.__name__)
def test_a_bug_can_be_planted(bug):
    with bug():
        verdict = run_plan(PLAN)
    assert verdict.invariant not in MISFITS, verdict.failure
    for trait in getattr(bug, "needs", ()):
        assert any(trait in profile_of(seed, CLASSES_OF.get(bug, ""))[1] for seed in range(200)), trait
    if bug.__name__ in DETECTED:
        assert verdict.invariant == DETECTED[bug.__name__]


@pytest.mark.parametrize(("name", "error"), [("renamed", AssertionError), ("sync_ended", TypeError)])
def test_a_replacement_must_match_the_name_and_parameters_of_the_original(name, error):
    with pytest.raises(error), replaced(GroupCommit, name, lambda self: None):
        pass
