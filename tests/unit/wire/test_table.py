"""The table of messages agrees with the code that cannot derive from it."""

from crdtkv.wire.table import ANY_EPOCH, FROM_CLIENT, LOCAL, NOTICE, QUEUED, REQUEST, ROWS, TABLE, kinds_with
from tests.unit.node.several_nodes import Cluster


def test_no_message_has_two_rows():
    assert len(ROWS) == sum(map(len, TABLE.values()))


def test_a_node_has_a_handler_for_every_request_that_it_may_get_and_for_no_other():
    dispatch = Cluster().cores["eu-1"]._dispatch
    assert set(dispatch._from_client) == kinds_with(REQUEST | FROM_CLIENT)
    assert set(dispatch._from_node) == kinds_with(REQUEST | LOCAL) - kinds_with(QUEUED) | kinds_with(NOTICE | ANY_EPOCH)
