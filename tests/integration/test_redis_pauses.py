"""An `INCR` that creates its key beside the writer of a string, while their gateways pause, on real nodes."""

import asyncio
from typing import Any

import pytest

from crdtkv import Client
from crdtkv.client.bucket import Bucket
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.client.value_ref import BucketScope
from crdtkv.resp.families.calls import Call, call_of
from crdtkv.resp.families.key_commands import commands_on
from crdtkv.resp.protocol.replies import encoded
from crdtkv.resp.stored.stored_keys import StoredKeys
from tests.redis_pauses import Gate, paused_outcomes

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.interpreted]


class Gateway:
    """The commands of a gateway, and a host that lets their requests through a gate."""

    def __init__(self, client: Client) -> None:
        self.gate, self._host = Gate(), client.bucket("default")._scope.executor.host
        self.core, self.cancel, self.cluster_clock = self._host.core, self._host.cancel, self._host.cluster_clock
        self.kv: Bucket[Any] = Bucket(BucketScope(RequestExecutor(self, None, 30), "default", None))
        self._table = commands_on(StoredKeys(self.kv))

    async def __call__(self, line: str) -> list[str]:
        call = call_of(self._table, line.encode().split())
        assert isinstance(call, Call)
        return encoded(await call.run()).decode().splitlines()[-1:]

    def begin(self, call: Any) -> "asyncio.Future[Any]":
        return asyncio.ensure_future(self.run(call))

    async def run(self, call: Any) -> Any:
        await self.gate.passed(call.identity)
        return await self._host.run(call)


@pytest.mark.long
async def test_the_increment_comes_first_or_last(eu: Client) -> None:
    found = await paused_outcomes([Gateway(eu), Gateway(eu)], "", "INCR {}", "INCRBYFLOAT {} 100")
    assert found.keys() == {(":1", "101", "101", ":-1", False), (":101", "100", "101", ":-1", False)}, found
