"""Queries and changes of several fields on real nodes: from both clients and the command line."""

import asyncio
from functools import partial

import pytest

import crdtkv.sync
from crdtkv import Client
from crdtkv.local.cluster import LocalCluster

from . import program
from .conftest import addresses
from .program import Outcome

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.mark.parametrize("is_answered_by_nodes", [True, False])
async def test_parts_of_collections(
    eu: Client, us: Client, monkeypatch: pytest.MonkeyPatch, is_answered_by_nodes: bool
) -> None:
    key = f"query:{is_answered_by_nodes}"
    await eu.board(key).set_many({f"m{number}": number // 2 for number in range(300)})
    await eu.board(key).remove("m299", "m0")
    await eu.map(key).update(put={"name": "Ada"}, increment={"logins": 2}, add={"tags": range(100)})
    if not is_answered_by_nodes:
        monkeypatch.setattr(us.bucket("default")._scope.executor.view, "cluster_version", 2)
    board, user = us.bucket("default", consistency="ALL").board(key), us.bucket("default", consistency="ALL").map(key)
    assert await board.ranking(0, 3) == [("m298", 149), ("m296", 148), ("m297", 148)]
    assert await board.ranking(-1, 10**30) == await board.between(-(10**30), 0.5) == [("m1", 0)]
    assert (await board.size(), await board.rank("m297"), await board.score("m0")) == (298, 2, None)
    assert await user.select("name", "logins", "absent") == {"name": "Ada", "logins": 2}
    assert (await user.size(), await user.set("tags").size(), await user.set("tags").contains(7)) == (3, 100, True)
    assert (await user.contains("name"), await user.contains("name", of_type="counter")) == (True, False)
    name = await user.register("name").entry()
    assert name.context == (await user.entry()).context
    await user.register("name").put("Bo", context=name.context)
    assert (await user.register("name").entry()).siblings == ["Bo"]


async def test_the_synchronous_client_in_a_session(cluster: LocalCluster) -> None:
    def use() -> object:
        with crdtkv.sync.connect(addresses(cluster.config, "eu"), consistency="ONE") as kv:
            user = kv.session().map("query:sync")
            user.update(put={"a": 1, "b": 2})
            return user.select("b"), user.size()

    assert await asyncio.to_thread(use) == ({"b": 2}, 2)


async def test_the_command_line(cluster: LocalCluster, eu: Client) -> None:
    run = partial(program.run, cwd=cluster.directory)
    await eu.board("query:cli").set_many({"ada": 3, "bob": 5})
    changes = ("--put", "a=b=c", "--increment", "n=2", "--add", "tags=x", "--add", "tags=1", "--delete", "old")
    others = "crdtkv: query:cli exists as {}, but only the type {} was read\n".format
    warning = others("board", "map") + "crdtkv: the map query:cli has no field old\n"
    assert await run("update", "query:cli", *changes) == Outcome(0, "updated query:cli\n", warning)
    assert await eu.map("query:cli").value() == {"a": "b=c", "n": 2, "tags": {"x", 1}}
    assert await run("size", "query:cli", "--type", "map") == Outcome(0, "3\n", "")
    assert await run("contains", "query:cli", "n", "--type", "map") == Outcome(0, "yes\n", "")
    assert await run("contains", "query:cli", "n") == Outcome(1, "no\n", others("board and as map", "set"))
    assert await run("rank", "query:cli", "ada") == Outcome(0, "1\n", "")
    assert await run("score", "query:cli", "bob") == Outcome(0, "5\n", "")
    warning = others("map", "board") + "crdtkv: query:cli has no member eve\n"
    assert await run("score", "query:cli", "eve") == Outcome(1, "", warning)
