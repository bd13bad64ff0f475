"""Deprecated forms keep working, with a warning."""

from decimal import Decimal

import pytest

import crdtkv
from crdtkv.client.arguments import checked_bound, checked_timeout, prefix_bytes
from crdtkv.client.host import ClientHost
from crdtkv.wire.messages import Hello


def test_connect_can_be_imported_from_the_client_module():
    with pytest.deprecated_call(match=r"use crdtkv\.connect"):
        from crdtkv.client.client import connect
    assert connect is crdtkv.connect


@pytest.mark.parametrize(
    ("check", "given", "meant"),
    [
        (lambda timeout: checked_timeout(timeout, 7.0), 0, 7.0),
        (lambda timeout: crdtkv.connect("eu-1:7401", timeout=timeout).timeout_s, 1e9, 86_400),
        (lambda name: crdtkv.connect("eu-1:7401", datacenter=name)._datacenter, "", None),
        (prefix_bytes, bytearray(b"user:"), b"user:"),
        (checked_bound, Decimal("1.5"), 1.5),
    ],
)
def test_an_argument_of_the_first_release_is_accepted_with_a_warning_at_the_caller(check, given, meant):
    with pytest.deprecated_call() as warned:
        assert check(given) == meant
    assert [one.filename for one in warned] == [__file__]


@pytest.mark.parametrize("invalid", [{"ttl": -1}, {"consistency": "MOST"}])
async def test_put_many_returns_an_invalid_argument_as_the_error_of_every_key(invalid):
    kv = crdtkv.Client(ClientHost(Hello("", "", "client", "test")), crdtkv.ONE, 1.0)
    with pytest.deprecated_call(match="wrote nothing"):
        errors = await kv.put_many({"a": 1, "b": 2}, **invalid)
    assert {key: type(error) for key, error in errors.items()} == dict.fromkeys("ab", crdtkv.InvalidRequest)
