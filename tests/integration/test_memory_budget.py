"""Real nodes with the smallest `storage.memory_mib` complete bursts that are far larger than their buffers."""

import asyncio
from pathlib import Path
from random import Random

import pytest

import crdtkv
from crdtkv.config.loader import load
from crdtkv.config.model import StorageConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports

from .conftest import DATACENTERS


@pytest.mark.long
async def test_bursts_of_the_largest_values_are_written_read_and_scanned(tmp_path: Path) -> None:
    whole = on_free_ports(load(DATACENTERS))
    changes = {"datacenters": {"eu": whole.datacenters["eu"]}, "storage": StorageConfig(memory_mib=256)}
    config = whole.model_copy(update=changes)
    values = {f"key:{number}": Random(number).randbytes(500_000) for number in range(60)}
    async with LocalCluster(config, tmp_path), crdtkv.connect(config, timeout=60, consistency="LOCAL_QUORUM") as kv:
        await asyncio.gather(*(kv.put(key, value) for key, value in values.items()))
        assert await asyncio.gather(*map(kv.get, values)) == [*values.values()]
        assert {key: entry.value async for key, entry in kv.scan("key:")} == values
