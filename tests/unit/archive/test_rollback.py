"""`undelete --at --overwrite` returns keys of every type to their earlier content."""

import crdtkv
from crdtkv.backup.undeleting import Undelete
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import identity_of
from crdtkv.transfer.records import record_of
from crdtkv.transfer.tally import Tally


async def write_all_types(kv, key, number):
    await kv.put(key, number)
    await kv.lww().put(key, number)
    await kv.bcounter(key).increment(number)
    await kv.flag(key).enable()
    await kv.dwflag(key).enable()
    for holder in (kv, kv.map(key)):
        for members in (holder.set(key), holder.rwset(key), holder.gset(key), holder.hll(key)):
            await members.add(number)
        await holder.counter(key).increment(number)
        await holder.maxreg(key).set(number)
        await holder.minreg(key).set(-number)
        await holder.board(key).set(number, number)


async def records(kv):
    found = [(key, entry.state) async for key, entry in kv.keys_of(None).scan() if entry.value]
    return {identity_of("default", state.type_tag, key): record_of(key, state) for key, state in found}


async def test_changed_keys_return_and_newer_ones_go_within_the_prefix():
    async with crdtkv.embedded() as kv:
        await write_all_types(kv, "user:old", 1)
        saved = [
            (key, Entry.from_bytes(one.encoded))
            for key in await records(kv)
            for one in (await kv.inspect(key)).values()
        ]
        await kv.put("other", 1)
        good = await records(kv)
        await write_all_types(kv, "user:old", 7)
        await write_all_types(kv, "user:new", 7)
        await kv.flag("user:old").disable()
        await kv.dwflag("user:old").disable()
        bad, types = await records(kv), len(TYPES)
        undone = {"written": 2, "overwritten": types - 2, "removed": types}
        for is_dry, counts, after in [(True, undone, bad), (False, undone, good), (False, {"unchanged": types}, good)]:
            tally = Tally()
            await Undelete(kv, tally, is_dry).roll_back(saved, "default", b"user:")
            assert {outcome: count for outcome, count in tally.counts.items() if count} == counts, tally.failures
            assert await records(kv) == after
