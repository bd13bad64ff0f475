"""`crdtkv.django.Cache` passes the tests that Django has for all caches, and keeps sessions."""

import asyncio
import sys
from pathlib import Path

import pytest

from crdtkv import Client
from crdtkv.local.cluster import LocalCluster
from tests.integration.conftest import addresses
from tests.integration.sources import output_of, source_of
from tests.integration.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.mark.night
async def test_the_contract_of_django(cluster: LocalCluster, tmp_path: Path) -> None:
    unpacked = await source_of("django", tmp_path, only="tests/cache/")
    contract = Path(__file__).with_name("django_contract.py")
    command = (sys.executable, contract, unpacked, addresses(cluster.config, "eu")[0])
    for code, output in await asyncio.gather(output_of(*command, "default", "0"), output_of(*command, "carts", "1")):
        assert code == 0, output


async def test_a_session_is_there_in_the_other_data_center(cluster: LocalCluster, us: Client) -> None:
    program = """
import sys
from django.conf import settings
location = sys.argv[1]
settings.configure(CACHES={"default": {"BACKEND": "crdtkv.django.Cache", "LOCATION": location}}, SECRET_KEY="x")
from django.contrib.sessions.backends.cache import SessionStore
session = SessionStore()
session["cart"] = ["book"]
session.save()
print(SessionStore(session.session_key)["cart"], session.session_key)
"""
    code, output = await output_of(sys.executable, "-c", program, addresses(cluster.config, "eu")[0])
    assert code == 0, output
    cart, key = output.rsplit(maxsplit=1)
    assert cart == "['book']"

    async def in_the_other() -> bool:
        return any([key in str(found) async for found, _ in us.keys_of("lww").scan("cache:")])

    await eventually(in_the_other, bool)
