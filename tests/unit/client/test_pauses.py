"""A connection tells a pause of its own process from a failure of its node."""

from unittest.mock import Mock

import pytest

from crdtkv.client import connection
from crdtkv.client.core.effects import Dial
from crdtkv.client.core.events import LinkDown, LinkUp, Resumed
from crdtkv.links.link import CLIENT_DEAD_AFTER_S, CLIENT_HEARTBEAT_S
from crdtkv.wire.messages import Hello

pytestmark = pytest.mark.interpreted


@pytest.mark.parametrize("has_unread_beat", [False, True])
@pytest.mark.parametrize(("gap_s", "noticed"), [(5.4, []), (CLIENT_DEAD_AFTER_S - CLIENT_HEARTBEAT_S, [Resumed])])
def test_the_core_hears_of_a_pause_before_it_loses_the_link(monkeypatch, has_unread_beat, gap_s, noticed):
    clock, host, link = Mock(), Mock(), Mock()
    monkeypatch.setattr(connection, "clock", clock)
    monkeypatch.setattr(connection, "Dialer", Mock())
    clock.wall_s.return_value, host.core.routing.links = 100.0, {}
    linked = connection.Connection(host, Dial(1, "eu-1", "127.0.0.1", 1), Hello("shop", "eu", "client", "c"))
    linked.greeted(link, Hello("shop", "eu", "node", "eu-1"))
    clock.wall_s.return_value += gap_s
    if has_unread_beat:
        linked.beat(link)
    linked.lost(link, "closed")
    assert [type(call.args[0][0]) for call in host.step.call_args_list] == [LinkUp, *noticed, LinkDown]
