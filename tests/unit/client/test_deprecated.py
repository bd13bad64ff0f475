"""Deprecated forms keep working, with a warning."""

import pytest

import crdtkv
from crdtkv.client.host import ClientHost
from crdtkv.wire.messages import Hello


def test_connect_can_be_imported_from_the_client_module():
    with pytest.deprecated_call(match=r"use crdtkv\.connect"):
        from crdtkv.client.client import connect
    assert connect is crdtkv.connect


@pytest.mark.parametrize("invalid", [{"ttl": -1}, {"consistency": "MOST"}])
async def test_put_many_returns_an_invalid_argument_as_the_error_of_every_key(invalid):
    kv = crdtkv.Client(ClientHost(Hello("", "", "client", "test")), crdtkv.ONE, 1.0)
    with pytest.deprecated_call(match="wrote nothing"):
        errors = await kv.put_many({"a": 1, "b": 2}, **invalid)
    assert {key: type(error) for key, error in errors.items()} == dict.fromkeys("ab", crdtkv.InvalidRequest)
