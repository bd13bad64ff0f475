"""docs/production.md, followed on three hosts made of namespaces. The tests share them, and the last one breaks one.

The first line of each block on the page says where it runs, or which file it is. Only the block that installs the wheel
is left out: the hosts use this Python installation.
"""

import json
import sys
from pathlib import Path

import pytest
import pytest_asyncio

from crdtkv.local.processes import Child
from tests.integration.waiting import eventually
from tests.services.code_blocks import blocks_of

from .hosts import network, why_not

pytestmark = pytest.mark.asyncio(loop_scope="module")
PAGE = Path(__file__).parents[2] / "docs" / "production.md"
SERVERS = ["kv1", "kv2", "kv3"]
REVOKING = "cert revoke"

#: Keeps the old certificate of eu-2a connected to a node and to NATS, and says when each has closed the connection.
HOLDER = """
import asyncio, contextlib, pathlib
from crdtkv.bus.connection import Connection
from crdtkv.links.dialer import connect
from crdtkv.links.link import Link
from crdtkv.security.certificates import node_certificates
from crdtkv.wire.messages import Hello
from tests.contract.link_ends import Owner

async def main():
    old, owner = node_certificates(pathlib.Path("old"), "eu-2a"), Owner()
    nats = Connection("nats://kv1.example.com:4222", "old", old)
    session = await nats.open()
    link = await connect(lambda: Link(owner, Hello("shop", "", "client", "old"), int), "kv1.example.com", 7400, old)
    await owner.until(lambda _: bool(owner.greetings))
    print("connected", flush=True)
    await session.ended.wait()
    while link.is_open:
        await asyncio.sleep(0.05)
    print("closed")
    with contextlib.suppress(ConnectionError):  # in TLS 1.3 a client hears of its rejection after the handshake
        await (await nats.open()).ended.wait()
    print("rejected")

asyncio.run(main())
"""
WRITER = """
import asyncio, sys, crdtkv

async def main():
    async with crdtkv.connect("datacenters.yaml", timeout=30) as kv:
        for key in map(str, range(200)):
            assert await kv.counter(key).increment(consistency=sys.argv[1]) >= 1
        print({await kv.counter(key).value() for key in map(str, range(200))})

asyncio.run(main())
"""


async def follow(hosts, block):
    place = block.text.splitlines()[0].removeprefix("# ")
    on_servers = place == "On each host" or place.startswith("/")
    for host in [hosts[name] for name in SERVERS] if on_servers else [hosts["admin"]]:
        if place in ("On each host", "On the administrator's machine"):
            await host.run(block.text)
        else:
            assert " " not in place, f"{block.place}: the first line must say where the block belongs"
            await host.write(place, block.text + "\n")
    for host in hosts.values():
        await host.run_services()


async def diagnosis(hosts, is_right):
    """Run `doctor` until its problems, by area, are as expected."""

    async def problems():
        for service in (service for host in hosts.values() for service in host.services.values()):
            assert service.is_running, service.last_words()
        outcome = await hosts["admin"].attempt("crdtkv doctor --json")
        assert outcome.out, outcome.err
        return {area: texts for area, texts in json.loads(outcome.out).items() if texts and not is_of_machine(area)}

    return await eventually(problems, is_right, within_s=120)


def is_of_machine(area):
    return area in ("disks are fast", "disks have reserves, and are evenly used")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def hosts(tmp_path_factory):
    if reason := why_not(tmp_path_factory.mktemp("trial")):
        pytest.skip(reason)
    async with network(tmp_path_factory.mktemp("hosts"), [*SERVERS, "admin"]) as made:
        for block in blocks_of(PAGE):
            if "pip install" not in block.text and REVOKING not in block.text:
                await follow(made, block)
        await diagnosis(made, lambda problems: not problems)
        yield made


async def test_each_service_can_read_its_own_files_and_no_key_of_another(hosts):
    async def readable(user):
        find = "find /etc/crdtkv /etc/crdtkv-certificates /etc/nats -type f -readable -printf '%f\\n'"
        outcome = await hosts["kv2"].attempt(f"cd /; setpriv --reuid={user} --regid={user} --clear-groups {find}")
        return {name for name in outcome.out.split() if name.endswith((".key", ".yaml", ".conf"))}

    assert await readable("crdtkv") == {"datacenters.yaml", "nats.conf", "node.eu-2a.key", "node.eu-2b.key"}
    assert await readable("nats") == {"nats.conf", "nats-users.conf", "nats-routes.conf", "nats.eu.key"}


async def test_a_revoked_node_certificate_is_shut_out_while_the_node_goes_on_with_a_new_one(hosts):
    admin = hosts["admin"]
    await admin.run("cp -a machines/host.kv2.example.com old")
    command = admin.inside("env", f"PYTHONPATH={PAGE.parents[1]}", sys.executable, "-c", HOLDER)
    holder = Child("holder", command, admin.directory / "holder.log")
    await holder.start()
    try:
        await eventually(lambda: admin.run("cat holder.log"), bool)
        (block,) = [block for block in blocks_of(PAGE) if REVOKING in block.text]
        await follow(hosts, block)
        said = await eventually(lambda: admin.run("cat holder.log"), lambda _: not holder.is_running)
    finally:
        await holder.kill()
    assert holder.log_file.read_text().split() == ["connected", "closed", "rejected"], said
    await diagnosis(hosts, lambda problems: not problems)


async def test_doctor_names_two_hosts_that_cannot_reach_each_other(hosts):
    def names_all_four_links(problems):  # each link times out on its own
        named = [text.split(":")[0] for text in problems.get("nodes reach each other", ())]
        return named == [f"{name} is running, but eu-1a, eu-1b cannot connect to it" for name in ("eu-3a", "eu-3b")]

    await hosts["kv1"].run(f"ip route add unreachable {hosts['kv3'].address}")
    await diagnosis(hosts, names_all_four_links)
    await hosts["kv1"].run(f"ip route delete unreachable {hosts['kv3'].address}")
    await diagnosis(hosts, lambda problems: not problems)


async def test_every_key_stays_available_without_a_host_and_doctor_names_what_is_missing(hosts):
    def names_what_is_missing(problems):
        nodes, servers = problems.get("all nodes answer", ()), problems.get("NATS is configured correctly", ())
        return (
            "NATS carries the writes" not in problems
            and [text.split()[0] for text in nodes] == ["eu-3a", "eu-3b"]
            and any(text.startswith("nats://kv3.example.com:4222: ") for text in servers)
        )

    admin = hosts["admin"]
    assert await admin.run(f"{sys.executable} - LOCAL_ALL", WRITER) == "{1}\n"
    await hosts["kv3"].power_off()
    await hosts["kv3"].run("ip link set eth0 down")
    assert await admin.run(f"{sys.executable} - LOCAL_QUORUM", WRITER) == "{2}\n"
    await diagnosis(hosts, names_what_is_missing)
