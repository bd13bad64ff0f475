"""Commands report what they did, and nothing else."""

from functools import partial

import pytest

from crdtkv.config.loader import dump, load
from crdtkv.config.selection import only
from crdtkv.local.ports import on_free_ports

from . import program
from .conftest import DATACENTERS
from .program import Outcome

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]


@pytest.fixture
def run(cluster):
    return partial(program.run, cwd=cluster.directory)


async def test_delete_says_when_there_was_nothing(run, eu):
    assert await run("delete", "told:none") == Outcome(0, "nothing to delete: told:none has no value\n", "")
    await eu.counter("told:count").increment()
    missed = await run("delete", "told:count", "--type", "set", "--json")
    assert (missed.code, missed.json["deleted"]) == (0, False)
    assert "exists only as counter" in missed.complaint
    assert (await run("delete", "told:count", "--json")).json["deleted"] is True
    assert await run("delete", "told:none", "--type", "lww", "--level", "ANY") == Outcome(
        0, "nothing to delete: told:none has no value\n", ""
    )


async def test_remove_finds_the_type_and_counts_the_members_that_were_there(run, eu):
    await eu.board("told:board").set_many({"ada": 0, "bob": 1})
    removed = await run("remove", "told:board", "ada", "ada", "eve")
    assert (removed.code, removed.out) == (0, "removed 1 from told:board\n")
    assert removed.complaint == "crdtkv: the board told:board has no member eve"
    assert await eu.board("told:board").value() == {"bob": 1}
    assert (await run("add", "told:rw", "a", "a", "--type", "rwset")).out == "added 1 to told:rw\n"
    assert (await run("remove", "told:rw", "a", "--json")).json["removed"] == 1
    assert await eu.types_of("told:rw") == []
    await eu.gset("told:grown").add("a")
    kept = await run("remove", "told:grown", "a")
    assert (kept.out, "exists only as gset" in kept.err) == ("removed 0 from told:grown\n", True)


async def test_disable_finds_the_type(run, eu):
    await eu.dwflag("told:flag").enable()
    assert await run("disable", "told:flag") == Outcome(0, "told:flag is off\n", "")
    assert not await eu.dwflag("told:flag").is_on()


async def test_fields_and_members_that_a_map_lacks_are_named(run, eu):
    await eu.map("told:map").update(increment={"logins": 1}, add={"tags": ["a"]})
    missed = await run("field", "told:map", "register:logins", "delete")
    assert missed.out == "nothing to delete: register:logins of told:map has no value\n"
    missed = await run("field", "told:map", "set:tags", "remove", "b")
    assert missed.out == "nothing to remove from set:tags of told:map\n"
    missed = await run("update", "told:map", "--delete", "login", "--remove", "tags=b")
    assert missed.out == "nothing to remove from told:map\n"
    assert "has no field login" in missed.err
    assert "set:tags of told:map has no member b" in missed.err
    assert await run("update", "told:map", "--delete", "logins", "--remove", "tags=a") == Outcome(
        0, "updated told:map\n", ""
    )
    assert await eu.map("told:map").value() == {}


async def test_members_that_expire_sooner_than_their_key_are_told(run, eu):
    await eu.set("told:brief").add("a", ttl=600)
    longer = await run("expire", "told:brief", "3600")
    assert float(longer.out.split()[-2]) <= 600
    assert "have their own TTLs" in longer.complaint
    assert "have their own TTLs" in (await run("persist", "told:brief")).complaint


async def test_a_cluster_that_is_down_is_not_reported_as_well(run, tmp_path):
    down = tmp_path / "down.yaml"
    down.write_text(dump(only(on_free_ports(load(DATACENTERS)), "eu").model_copy(update={"buckets": {}})))
    for verb, code in ((["hints"], 3), (["ping", "--timeout", "0.5"], 3), (["cut", "eu", "--data", "."], 2)):
        failed = await run(*verb, "--config", down)
        assert (failed.code, failed.out) == (code, ""), failed.err
    assert "no links between data centers" in failed.complaint


async def test_ping_names_the_data_center(run):
    assert (await run("ping", "--dc", "us")).out.startswith("us answered in ")
    assert (await run("ping", "--json")).json["datacenter"] == "eu"
