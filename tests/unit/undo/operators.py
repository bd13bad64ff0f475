"""An operator of `undelete`, and data of every type."""

import tempfile
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

from crdtkv.backup.listed_keys import UnfinishedKeys
from crdtkv.backup.undeleting import Undelete
from crdtkv.backup.undo_index import temporary_index
from crdtkv.backup.undo_target import Target
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.transfer.records import record_of
from crdtkv.transfer.tally import Tally


class Operator:
    """Takes the place of the command, and of its backups."""

    def __init__(self, **clients):
        self.state = tempfile.TemporaryDirectory()
        self.clients, self.kv, self.known, self.lines = clients, next(iter(clients.values())), set(), []

    async def save(self):
        async for key, entry in self.kv.keys_of(None).scan():
            self.known.add(identity_of("default", entry.state.type_tag, key))
        held = [(key, one) for key in sorted(self.known) for one in (await self.kv.inspect(key)).values()]
        return [(key, Entry.from_bytes(one.encoded)) for key, one in held]

    async def undo(self, method, *arguments, is_dry=False, overwrites=False):
        tally, self.lines, self.for_next = Tally(), [], []
        target = Target(self.clients, await self.kv.describe_bucket("default"))
        await target.probe(b"")
        cluster = SimpleNamespace(cluster="test", nodes=[])
        with closing(UnfinishedKeys(Path(self.state.name), cluster, "undo")) as unfinished:
            work = Undelete(target, tally, unfinished, self.lines.append, is_dry, overwrites, self.for_next.append)
            await getattr(work, method)(*arguments)
            if not is_dry:
                unfinished.forget()
        assert not tally.failures
        self.lines.sort()
        return {outcome: count for outcome, count in tally.counts.items() if count}

    async def revert(self, good, bad, after_good=None, after_bad=None, later=()):
        with temporary_index() as index:
            for position, entries in enumerate([good, after_good or good, bad, after_bad or bad]):
                index.add(position, entries)
            index.add_later((identity, entry.to_bytes()) for identity, entry in later)
            return await self.undo("revert", index.changed(), time.time())

    @property
    def listed(self):
        return [line.split(": ")[1].removeprefix("default/") for line in self.lines]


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
