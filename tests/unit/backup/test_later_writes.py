"""Which keys a restore leaves alone, by the writes that they and their backups have seen."""

import pytest

from crdtkv.backup.later_writes import has_begun_again
from crdtkv.causality.context import CausalContext
from crdtkv.causality.version_vector import VersionVector
from crdtkv.node.conditional.acceptor import actor_of


@pytest.mark.parametrize(
    ("present", "is_left"),
    [
        pytest.param({"eu": 1}, False, id="an earlier backup was restored"),
        pytest.param({"eu": 1, "us": 3}, False, id="a backup of the other data center was restored"),
        pytest.param({"eu": 2, "us": 2, "new": 1}, False, id="a later write has seen the backup"),
        pytest.param({"new": 1}, True, id="a later write has seen nothing"),
        pytest.param({"eu": 1, "new": 1}, True, id="a later write has seen an earlier backup"),
    ],
)
def test_a_key_is_left_if_a_new_actor_wrote_it_without_the_backup(present, is_left):
    saved = CausalContext(VersionVector({"eu": 2, "us": 2}))
    assert has_begun_again(CausalContext(VersionVector(present)), saved) == is_left


@pytest.mark.parametrize(("rank", "is_left"), [(4, False), (5, False), (6, True)])
def test_a_key_is_left_if_a_later_conditional_write_has_not_seen_the_backup(rank, is_left):
    saved = CausalContext(VersionVector({actor_of("eu"): 5, "plain": 1}))
    assert has_begun_again(CausalContext(VersionVector({actor_of("eu"): rank})), saved) == is_left
