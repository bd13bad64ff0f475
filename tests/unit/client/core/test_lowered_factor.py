"""A level may ask for more replicas than a bucket has by now; that must not raise inside the core."""

import pytest

from crdtkv import Quorum
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.scanning import PartitionScan
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.errors import ReadTimeout, WriteTimeout
from tests.unit.client.core.stage import KEY, Stage, topology

LEVEL = Quorum(r=2, w=2)


@pytest.mark.parametrize(
    ("make", "error"),
    [
        (lambda: Read(KEY, LEVEL, 1.0), ReadTimeout),
        (lambda: PartitionScan(0, (KEY,), 10, LEVEL, 1.0, Observations()), ReadTimeout),
        (lambda: Write(KEY, Mutation("put", [b"\1"]), LEVEL, 1.0, Observations()), WriteTimeout),
    ],
)
def test_a_call_that_no_node_answers_times_out(make, error):
    stage, call = Stage(topology(nodes=1)), make()
    stage.begin(call)
    stage.advance(10)
    assert isinstance(stage.ended[call], error)
    assert stage.ended[call].required == 2
