"""Only operators change buckets."""

import pytest

from crdtkv.config.access import AccessConfig
from crdtkv.security.gate import Gate
from crdtkv.security.principal import OPERATOR
from crdtkv.wire.bucket_messages import BucketRequest
from tests.unit.security.test_gate import user

EVERYTHING = {"roles": {"all": [{"bucket": "*", "allow": ["read", "write", "admin"]}]}, "users": {"web": ["all"]}}


@pytest.mark.parametrize("action", ["create", "alter", "drop"])
def test_no_grant_lets_a_client_change_a_bucket(action: str) -> None:
    gate, request = Gate(AccessConfig.model_validate(EVERYTHING)), BucketRequest(10, action, "carts", b"{}", "eu-1", 1)
    passed = gate.passed(user("web"), [request], 0.0)
    assert (passed.requests, passed.forbidden) == ([], [("operate", b"")])
    assert [answer[:2] for answer in passed.answers] == [(10, "forbidden")]
    assert gate.passed(user("web")._replace(role=OPERATOR), [request], 0.0).requests == [request]
