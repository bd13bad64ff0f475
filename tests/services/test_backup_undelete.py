"""`backup undelete`, and the other verbs at a directory destination."""

import time
from functools import partial
from pathlib import Path

import pytest

import crdtkv
from crdtkv.local.cluster import LocalCluster
from tests.integration import program
from tests.integration.test_cli_moving import content, fill
from tests.unit.documentation.test_recipes import PAGE, definitions, recipes

from .test_backup import alone
from .test_point_in_time import archiving, covered, iso

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_deleted_keys_come_back_with_their_types_and_expiries_and_others_stay(tmp_path: Path) -> None:
    async with LocalCluster(alone(), tmp_path / "cluster") as cluster, crdtkv.connect(cluster.config) as kv:
        run, place = partial(program.run, "backup", cwd=cluster.directory), tmp_path / "backups"
        brief = kv.bucket("brief")  # it has a default TTL
        await fill(brief)
        await brief.put("trip:forever", 1, ttl=0)
        await brief.put("trip:expired", 1, ttl=0.001)
        await brief.hll("trip:visitors").add("a", "b", ttl=5000)
        await brief.set("trip:mixed").add("long", ttl=9000)
        await brief.set("trip:mixed").add("short", ttl=7000)
        await brief.set("trip:trimmed").add(1, 2)
        await brief.put("outside", 1)
        before = await content(brief)
        expiries = {key: (await brief.of_type(*key).entry()).expires_at_s for key in before}
        assert (await run("create", "good", "--to", place)).code == 0

        for type_tag, key in before:
            if type_tag != "bcounter" and key != "trip:trimmed":
                await brief.of_type(type_tag, key).delete()
        await brief.delete("outside")
        await brief.put("trip:int", "written since")
        await brief.set("trip:trimmed").remove(2)
        await brief.set("trip:mixed").add("long", ttl=expiries["set", "trip:mixed"] - time.time())  # a part of it
        damaged = await content(brief)
        undelete = partial(run, "undelete", place, "--bucket", "brief", "--prefix", "trip:")
        plan = (await undelete("--dry-run", "--json")).json
        assert [plan[name] for name in ("written", "kept", "unchanged", "expired")] == [len(before) - 4, 3, 1, 1]
        unconfirmed = await undelete()
        assert (unconfirmed.code, "pass --yes" in unconfirmed.err, "to bring back" in unconfirmed.out) == (
            2,
            True,
            True,
        )
        assert await content(brief) == damaged

        done = await undelete("--yes", "--json")
        assert (done.code, done.json["written"]) == (0, plan["written"]), done.err
        changed = [("register", "trip:int"), ("set", "trip:trimmed"), ("set", "trip:mixed")]
        assert await content(brief) == before | {key: damaged[key] for key in changed}
        assert await brief.get("outside") is None
        again = (await undelete("--yes", "--overwrite", "--json")).json
        assert (again["written"], again["overwritten"], again["unchanged"]) == (1, 2, len(before) - 3)
        assert await content(brief) == before
        for key, expiry in expiries.items():
            assert (await brief.of_type(*key).entry()).expires_at_s == pytest.approx(expiry, abs=60), key

        assert "use `backup restore`" in (await run("undelete", place, "-b", "gone")).complaint
        assert "--keep requires a destination" in (await run("create", "--keep", "1")).complaint
        for name in ("later", "last"):
            assert (await run("create", name, "--to", place)).code == 0
        assert "pass --name" in (await run("verify", place)).complaint
        assert (await run("prune", place, "--keep", "1", "--dry-run", "--json")).json["would_delete"] == [
            "later", "good",
        ]  # fmt: skip
        assert (await run("prune", place, "--keep", "2", "--json")).json["deleted"] == ["good"]
        assert (await run("delete", "later", "--from", place)).code == 0
        assert [one["name"] for one in (await run("list", "--from", place, "--json")).json] == ["last"]
        assert (await run("verify", place)).code == 0


async def test_a_period_is_undone_and_an_erased_user_stays_erased_after_each_recovery(tmp_path: Path) -> None:
    erase_users, place = definitions(PAGE.with_name("erasure.md")).erase_users, str(tmp_path / "backups")

    async def run(*words):
        done = await program.run("backup", *words, cwd=cluster.directory)
        assert done.code == 0, done.err
        return done

    async def everything():
        buckets = kv, kv.bucket("locks")
        return {key: entry.value for one in buckets async for key, entry in one.keys_of(None).scan()}

    async def check_erasure():
        assert await everything() != erased
        await erase_users(kv, {"u17"})
        assert await everything() == erased

    async with LocalCluster(alone(), tmp_path / "old") as cluster, crdtkv.connect(cluster.config) as kv:
        for user in ("u18", "u17"):
            erased = await everything() | {"user:u17": {"erased": True}}
            await recipes.sign_up(kv, user, f"{user}@example.com")
            await recipes.post(kv, user, "joined")
            await kv.board(f"cart:{user}").increment("lamp")
        async with archiving(cluster, place, tmp_path / "archiver.log"):
            good = iso(await covered(place))
            await covered(place)
            await kv.delete_prefix("user:")
            bad = iso(await covered(place))
            await erase_users(kv, {"u17"})
            await kv.put("user:u19", "later")
            undelete = partial(run, "undelete", place, "--yes", "--json", "--at", good, "--bucket")
            done = await undelete("default", "--until", bad)
        assert (done.json["written"], done.json["kept"]) == (1, 1)
        assert "kept: default/register/user:u17: value: was {'email'" in done.err
        assert await everything() == erased | {"user:u19": "later"}
        await kv.delete("user:u19")
        for wrong in (("--at", bad, "--until", good), ("--until", bad), ("--at", good, "--until", "soon")):
            refused = await program.run("backup", "undelete", place, "-b", "default", *wrong, cwd=cluster.directory)
            assert (refused.code, "--until" in refused.err) == (2, True)
        await undelete("locks")
        await undelete("default", "--overwrite")
        await check_erasure()
    async with LocalCluster(alone(), tmp_path / "new") as cluster, crdtkv.connect(cluster.config) as kv:
        await run("restore", place, "--at", good)
        await check_erasure()
