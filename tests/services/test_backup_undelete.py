"""`backup undelete`, and the other verbs at a directory destination."""

import contextlib
import itertools
import time
from functools import partial
from pathlib import Path

import pytest

import crdtkv
from crdtkv.backup.undeleting import Undelete
from crdtkv.client.expiring import cutoff_s_of
from crdtkv.client.value_ref import ValueRef
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.ids import identity_of, parse_identity
from crdtkv.local.cluster import LocalCluster
from crdtkv.transfer.tally import Tally
from tests.integration import program
from tests.integration.test_cli_moving import content, fill

from .test_backup import alone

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
        await brief.set("trip:mixed").add("long", ttl=expiries["set", "trip:mixed"] - time.time())  # by a killed run
        damaged = await content(brief)
        undelete = partial(run, "undelete", place, "--bucket", "brief", "--prefix", "trip:")
        plan = (await undelete("--dry-run", "--json")).json
        assert [plan[name] for name in ("written", "kept", "unchanged", "expired")] == [len(before) - 3, 2, 1, 1]
        unconfirmed = await undelete()
        assert (unconfirmed.code, "pass --yes" in unconfirmed.err, "to bring back" in unconfirmed.out) == (
            2,
            True,
            True,
        )
        assert await content(brief) == damaged

        done = await undelete("--yes", "--json")
        assert (done.code, done.json["written"]) == (0, plan["written"]), done.err
        changed = [("register", "trip:int"), ("set", "trip:trimmed")]
        assert await content(brief) == before | {key: damaged[key] for key in changed}
        assert await brief.get("outside") is None
        again = (await undelete("--yes", "--overwrite", "--json")).json
        assert (again["written"], again["overwritten"], again["unchanged"]) == (0, 2, len(before) - 2)
        assert await content(brief) == before
        for key, expiry in expiries.items():
            assert (await brief.of_type(*key).entry()).expires_at_s == pytest.approx(expiry, abs=60), key

        assert "no bucket 'gone': create it first" in (await run("undelete", place, "-b", "gone")).complaint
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


class Killed(Exception):
    pass


@pytest.mark.interpreted
async def test_a_second_run_completes_a_key_wherever_the_first_was_interrupted(tmp_path, monkeypatch) -> None:
    change, writes_left = ValueRef.change, -1

    def change_until_killed(*arguments, **named):
        nonlocal writes_left
        writes_left -= 1
        if writes_left == -1:
            raise Killed
        return change(*arguments, **named)

    async def stored(identity: bytes) -> Entry:
        [(encoded,)] = (await kv.inspect(identity)).values()
        return Entry.from_bytes(encoded)

    async def undelete(identity: bytes, saved: Entry) -> str:
        return await Undelete(kv, Tally(), is_dry=False)._undelete(parse_identity(identity), saved)

    monkeypatch.setattr(ValueRef, "change", change_until_killed)
    async with LocalCluster(alone(), tmp_path) as cluster, crdtkv.connect(cluster.config) as kv:
        await kv.set("k").add("with the key")
        await kv.set("k").add("earlier", ttl=3000)
        await kv.set("all earlier").add("earlier", ttl=3000)
        await kv.counter("k").increment(5)
        await kv.flag("k").enable()
        await kv.hll("k").add("a")
        await kv.maxreg("k").set(3)
        await kv.board("k").set("huge", MAX_WHOLE)
        await kv.board("k").increment("huge", 5)
        await kv.map("k").counter("visits").increment(2)
        await kv.map("k").set("tags").add("a")
        kinds = ("set", "counter", "flag", "hll", "maxreg", "board", "map")
        for key in (("set", "all earlier"), *((kind, "k") for kind in kinds)):
            handle, identity = kv.bucket("default").of_type(*key), identity_of("default", *key)
            await handle.expire(9000)
            before = await handle.entry()
            saved = await stored(identity)
            for writes in itertools.count(1):
                await handle.delete()
                writes_left = writes
                with contextlib.suppress(Killed):
                    await undelete(identity, saved)
                was_killed, writes_left = writes_left < 0, -1
                assert await undelete(identity, saved) == ("written" if was_killed else "unchanged"), (key, writes)
                after = await handle.entry()
                assert after.value == before.value, (key, writes)
                assert await cutoff_s_of(handle, after) == pytest.approx(time.time() + 9000, abs=600), key
                if not was_killed:
                    break
            assert (writes > 1) == (key[0] in ("set", "flag", "maxreg")), "the others are one atomic write"

        saved = await stored(identity)
        await handle.persist()  # by a user, so it stays
        assert await undelete(identity, saved) == "kept"
