"""Tokens know their cluster, and notice one that was rebuilt."""

import pytest

import crdtkv


async def token_when_caught_up(kv, token=None):
    async with kv.watch("", token=token) as watch:
        while await anext(watch) is not crdtkv.CAUGHT_UP:
            pass
        return watch.token


async def test_a_watch_token_outlasts_a_restart_and_expires_in_another_cluster(tmp_path):
    async with crdtkv.connect(f"crdtkv://embedded?path={tmp_path}/old") as kv:
        await kv.put("lost", 1)
        token = await token_when_caught_up(kv)
    async with crdtkv.connect(f"crdtkv://embedded?path={tmp_path}/old") as kv:
        token = await token_when_caught_up(kv, token)
    async with crdtkv.connect(f"crdtkv://embedded?path={tmp_path}/new") as kv:
        with pytest.raises(crdtkv.WatchExpired, match="rebuilt"):
            await token_when_caught_up(kv, token)


async def test_a_session_does_not_wait_for_a_generation_of_another_cluster(tmp_path):
    async with crdtkv.connect(f"crdtkv://embedded?path={tmp_path}/old") as kv:
        for change in (kv.create_bucket, kv.drop_bucket, kv.create_bucket):
            await change("carts")
        session = kv.session()
        await session.bucket("carts").put("ada", "book")
    async with crdtkv.connect(f"crdtkv://embedded?path={tmp_path}/new") as kv:
        await kv.create_bucket("carts")
        carts = kv.session(session.token).bucket("carts")
        await carts.put("bob", "lamp")
        assert await carts.get("bob") == "lamp"
