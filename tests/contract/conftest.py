"""Fixtures of the tests of links."""

from collections.abc import AsyncIterator

import pytest

from crdtkv.local.ports import free_ports
from tests.contract.link_ends import Listener, Owner


@pytest.fixture
async def listener() -> AsyncIterator[Listener]:
    listener = Listener(free_ports(1)[0], Owner())
    await listener.open()
    yield listener
    await listener.close()
