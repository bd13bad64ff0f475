"""A range passes the gate exactly if it lies inside a granted prefix, and narrowing it changes none of its keys."""

from itertools import combinations, product

from crdtkv.client.ranges import narrowed
from crdtkv.config.access import AccessConfig
from crdtkv.ids import identity_prefix
from crdtkv.security.gate import Gate
from crdtkv.security.principal import Principal
from crdtkv.wire.client_messages import RangeRequest
from crdtkv.wire.key_range import LAST, KeyRange

HEAD = identity_prefix("default", "register")
BOUNDS = [b"", b"a", b"u", b"u9\xff", b"u:", b"u:\0", b"u:a", b"u:a\xff", b"u:b", b"u:\xff", b"u;", b"u;\0", b"v"]
KEYS = [HEAD + bound + tail for bound in BOUNDS for tail in (b"", b"\0", b"z", b"\xff\xff")]
ACCESS = {"roles": {"own": [{"bucket": "default", "prefix": "u:", "allow": ["read"]}]}, "users": {"web": ["own"]}}


def test_a_range_passes_if_and_only_if_all_its_keys_are_granted():
    gate, user = Gate(AccessConfig.model_validate(ACCESS)), Principal("shop", "client", "web")
    outcomes = set()
    for prefix, (start, stop) in product((b"", b"u", b"u:"), combinations([*(HEAD + one for one in BOUNDS), LAST], 2)):
        wanted = KeyRange((HEAD + prefix,), start, stop)
        sent = narrowed(wanted)
        keys = [key for key in KEYS if wanted.includes(key)]
        assert [key for key in KEYS if sent.includes(key)] == keys
        if keys:
            request = RangeRequest(1, [*sent.prefixes], sent.start, sent.stop, False, 10, False, "ONE", 1000)
            passes = bool(gate.passed(user, [request], 0.0).requests)
            assert passes == all(key.startswith(HEAD + b"u:") for key in keys), wanted
            outcomes.add(passes)
    assert outcomes == {True, False}
