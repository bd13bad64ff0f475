"""Conditional writes through the client, on a healthy cluster."""

import asyncio
from typing import Any

import pytest

from crdtkv import CAUGHT_UP, Bucket, Client, InvalidRequest

from .waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.fixture(params=["register", "lww"])
def values(request: pytest.FixtureRequest, eu: Client) -> Bucket[Any]:
    return eu.lww() if request.param == "lww" else eu


async def test_one_of_many_claims_wins_and_the_others_see_its_value(values: Bucket[Any]) -> None:
    results = await asyncio.gather(*(values.put_if_absent("conditional:name", number) for number in range(16)))
    [winner] = [number for number, result in enumerate(results) if result]
    assert {result.entry.value for result in results} == {winner}
    assert await values.get("conditional:name") == winner


async def test_a_condition_fails_after_any_write_and_its_result_is_the_next_condition(values: Bucket[Any]) -> None:
    key = "conditional:chain"
    first = await values.put_if_unchanged(key, "a", await values.entry(key))
    await values.put(key, "a")
    refused = await values.put_if_unchanged(key, "b", first.entry)
    assert (refused.applied, refused.entry.value, refused.revision) == (False, "a", 0)
    second = await values.put_if_unchanged(key, "b", refused.entry)
    assert not await values.delete_if_unchanged(key, refused.entry)
    deleted = await values.delete_if_unchanged(key, second.entry)
    assert not deleted.entry.exists
    third = await values.put_if_absent(key, "c")
    assert 0 < first.revision < second.revision < deleted.revision < third.revision


async def test_contenders_take_turns_and_lose_no_update(values: Bucket[Any]) -> None:
    async def count() -> list[int]:
        return [await values.modify("conditional:count", lambda n: n + 1, default=0, timeout=60) for _ in range(2)]

    counted = await asyncio.gather(*(count() for _ in range(8)))
    assert sorted(number for numbers in counted for number in numbers) == [*range(1, 17)]


async def test_keep_ttl_keeps_the_expiry_of_the_replaced_value(values: Bucket[Any]) -> None:
    key = "conditional:ttl"
    first = await values.put_if_absent(key, 1, ttl=1000, keep_ttl=True)
    assert first.entry.expires_at_s is not None
    await values.modify(key, lambda n: n + 1, ttl=5, keep_ttl=True)
    assert (await values.entry(key)).expires_at_s == first.entry.expires_at_s
    await values.modify(key, lambda n: n + 1)
    assert (await values.entry(key)).expires_at_s is None


async def test_a_decided_value_reaches_the_other_datacenter(eu: Client, us: Client) -> None:
    assert await eu.put_if_absent("conditional:geo", "eu")
    await eventually(lambda: us.exists("conditional:geo"), bool)
    assert (await us.put_if_absent("conditional:geo", "us")).entry.value == "eu"


async def test_a_watch_sees_a_decided_value(eu: Client) -> None:
    async with asyncio.timeout(60), eu.watch("conditional:watched") as watch:
        assert await anext(watch) is CAUGHT_UP
        await eu.put_if_absent("conditional:watched", 1)
        assert (await anext(watch)).value == 1


async def test_wrong_arguments_and_failing_functions_write_nothing(eu: Client) -> None:
    key = "conditional:wrong"
    with pytest.raises(InvalidRequest, match="not this key"):
        await eu.put_if_unchanged(key, 1, await eu.entry("conditional:other"))
    with pytest.raises(InvalidRequest, match="entry must come from"):
        await eu.delete_if_unchanged(key, None)  # type: ignore[arg-type]
    with pytest.raises(InvalidRequest, match="keep_ttl"):
        await eu.put_if_absent(key, 1, keep_ttl="yes")  # type: ignore[arg-type]
    with pytest.raises(ZeroDivisionError):
        await eu.modify(key, lambda n: 1 / n, default=0)
    assert not await eu.exists(key)
