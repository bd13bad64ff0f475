"""What a node counts of the requests that it refuses."""

from types import SimpleNamespace

from crdtkv.node.kernel.stats import Stats
from crdtkv.security.principal import Principal
from crdtkv.server.client_access import ClientAccess

from .test_gate import get, key


def test_forbidden_and_throttled_requests_are_counted_apart(tmp_path):
    (tmp_path / "access.yaml").write_text("limits: {requests_per_s: 1}")
    link = SimpleNamespace(principal=Principal("shop", "client", "web"), address="", send=lambda _: None)
    access, stats = ClientAccess(SimpleNamespace(directory=tmp_path, loads=1), list), Stats()
    access.passed(link, [get(*[key("carts", "1")] * 3), get(*[key("carts", "1")] * 2)], stats)
    assert stats.counters == {"requests_forbidden": 3, "requests_throttled": 2}
