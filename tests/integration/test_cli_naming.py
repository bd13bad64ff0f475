"""How the command line names a cluster, a backup, and the types of a key."""

from functools import partial

import pytest

from . import program
from .conftest import addresses

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_read_that_finds_nothing_names_the_type_that_is_there(cluster, eu):
    await eu.lww().put("namesake", "grace")
    await eu.map("namesakes").lww("name").put("grace")
    calls = [
        *(f"{verb} namesake" for verb in ("scan", "range --prefix", "members", "size", "ranking")),
        *(f"{verb} namesake a" for verb in ("contains", "rank", "score")),
        *(f"{verb} namesake -t set" for verb in ("get", "inspect", "ttl", "persist")),
        "expire namesake 9 -t set",
        "field namesake register:name get",
        "field namesakes register:name get",
    ]
    outcomes = await program.run_all({call: call.split() for call in calls}, cluster.directory)
    assert [call for call, outcome in outcomes.items() if "lww" not in outcome.err] == []
    assert "grace" in (await program.run("inspect", "namesake", cwd=cluster.directory)).out


async def test_a_url_stands_for_the_configuration(cluster, tmp_path):
    address = addresses(cluster.config, "eu")[0]

    async def run(*words, url=f"crdtkv://{address}/", **options):
        return await program.run(*words, "--config", url, cwd=tmp_path, **options)

    assert (await run("import", stdin=b'{"key": "by-url", "value": 7}')).code == 0
    assert (await run("get", "by-url")).out == "7\n"
    assert (await run("ping", "--dc", "us", "--json")).json["datacenter"] == "us"
    statuses = (await run("status", "--json")).json
    assert {name for nodes in statuses.values() for name in nodes} == {node.name for node in cluster.config.nodes}
    assert "not a URL" in (await run("stream", "list")).complaint
    assert "?path=" in (await run("put", "k", "1", url="crdtkv://embedded")).complaint


async def test_backup_verbs_take_the_place_as_their_argument(cluster, tmp_path):
    run = partial(program.run, "backup", cwd=cluster.directory)
    assert (await run("create", tmp_path, "--name", "first", "--dc", "eu")).code == 0
    assert [one["name"] for one in (await run("ls", tmp_path, "--json")).json] == ["first"]
    assert "twice" in (await run("ls", tmp_path, "--from", tmp_path)).complaint
    assert "--name" in (await run("delete", tmp_path)).complaint
    assert "deleted first" in (await run("delete", tmp_path, "--name", "first")).out
