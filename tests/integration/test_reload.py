"""SIGHUP makes a node reload its certificates and access list."""

import asyncio
import signal

import pytest

import crdtkv
from crdtkv.config.model import ClusterConfig
from crdtkv.local.certificates import with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.security import authority
from crdtkv.security.principal import Principal
from tests.upgrade.mixed_cluster import datacenter

from .waiting import eventually


@pytest.mark.asyncio(loop_scope="session")
async def test_sighup_applies_a_valid_access_list_and_keeps_it_after_an_invalid_one(tmp_path):
    certificates = tmp_path / "certs"
    plain = ClusterConfig.model_validate(
        {"cluster": "shop", "partitions": 16, "datacenters": {"eu": datacenter(["eu-1"])}}
    )
    async with LocalCluster(with_certificates(plain, certificates), tmp_path) as cluster:
        authority.issue(certificates, Principal("shop", "client", "web"), 1)
        node = cluster.nodes["eu-1"]

        async def reload(access_list, logged):
            (certificates / "access.yaml").write_text(access_list)
            node.send_signal(signal.SIGHUP)
            await eventually(
                lambda: asyncio.to_thread(node.log_file.read_text), lambda log: logged in log or not node.is_running
            )
            assert node.is_running

        async with crdtkv.connect(cluster.config, certificates=certificates, user="web") as kv:
            with pytest.raises(crdtkv.Forbidden):
                await kv.put("key", 1)
            await reload("roles: {all: [{bucket: default, allow: [read, write]}]}\nusers: {web: [all]}", "reloaded the")
            await kv.put("key", 1)
            await reload("users: [", "reload failed")
            assert await kv.get("key") == 1
