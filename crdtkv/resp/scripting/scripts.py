"""`EVAL` and `SCRIPT`: a script runs on a draft of its key, and its effects are committed as one write (`atomic`).

It runs in another process (`script_workers`), again whenever the key has changed meanwhile. Its key is the first one
that it uses. The gateway guesses `KEYS[1]`, and starts over if that was wrong.
"""

import asyncio
import hashlib
from collections import OrderedDict
from functools import partial
from typing import Final

from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.features import version_with
from crdtkv.resp.protocol.numbers import integer
from crdtkv.resp.protocol.replies import OK, Failure, Reply
from crdtkv.resp.protocol.table import NO_KEYS, Arguments, Command, Table, reads, writes
from crdtkv.resp.scripting.script_workers import Job, Workers
from crdtkv.resp.stored.draft import OVERFULL, STEPS_AT_ONCE, Draft, second_key
from crdtkv.resp.stored.keyspace import Keyspace
from crdtkv.resp.stored.stored_keys import StoredKeys
from crdtkv.resp.stored.values import quoted

#: The most bytes of the scripts that a gateway keeps; the least recently used go first. Each has an overhead.
CACHE_BYTES_MAX: Final = 64 * 1024 * 1024
_ENTRY_BYTES: Final = 256
_NO_SCRIPT: Final = Failure("NOSCRIPT No matching script. Please use EVAL.")


class _OtherKey(CrdtkvError):
    """A script has begun with another key than its draft has."""

    def __init__(self, key: bytes) -> None:
        super().__init__("the script has another key")
        self.key = key


class Scripts:
    """The scripts of one gateway, which all users and databases share."""

    def __init__(self) -> None:
        self._workers = Workers()
        #: By SHA-1 digest in hexadecimal.
        self._sources: OrderedDict[bytes, bytes] = OrderedDict()
        self._bytes = 0

    def commands_on(self, keyspace: Keyspace) -> Table:
        """Return the commands that run scripts on some keys."""
        return {
            "eval": writes(-3, partial(self._eval, keyspace, False, False), NO_KEYS),
            "evalsha": writes(-3, partial(self._eval, keyspace, True, False), NO_KEYS),
            "eval_ro": reads(-3, partial(self._eval, keyspace, False, True), NO_KEYS),
            "evalsha_ro": reads(-3, partial(self._eval, keyspace, True, True), NO_KEYS),
            "script": Command(self._script, -2),
        }

    async def close(self) -> None:
        """End the processes."""
        await self._workers.close()

    async def _eval(self, keyspace: Keyspace, is_digest: bool, is_read_only: bool, arguments: Arguments) -> Reply:
        count, rest = integer(arguments[1]), arguments[2:]
        if count > len(rest):
            raise InvalidRequest("Number of keys can't be greater than number of args")
        if count < 0:
            raise InvalidRequest("Number of keys can't be negative")
        check_cluster(keyspace, "a script")
        digest = arguments[0].lower() if is_digest else await self._load(arguments[0])
        if digest not in self._sources:
            return _NO_SCRIPT
        self._sources.move_to_end(digest)
        job = Job(digest, self._sources[digest], rest[:count], rest[count:], is_read_only)
        if isinstance(keyspace, Draft):
            return await self._run(job, True, keyspace)
        assert isinstance(keyspace, StoredKeys)
        try:
            return await self._run_on(keyspace, job.keys[0] if job.keys else b"", job, False)
        except _OtherKey as other:
            keyspace.scope.ref("register", other.key)  # checks it
            return await self._run_on(keyspace, other.key, job, True)

    async def _run_on(self, keys: StoredKeys, key: bytes, job: Job, is_certain: bool) -> Reply:
        async def run(draft: Draft) -> Reply:
            reply = await self._run(job, is_certain, draft)
            if isinstance(reply, Failure) and reply.text == f"ERR {OVERFULL}":
                raise InvalidRequest(OVERFULL)  # it may fit without the others of its group
            return reply

        if not key:
            return await run(Draft(keys.no_snapshot()))
        if job.is_read_only:
            return await run(Draft(await keys.snapshot(key, False)))
        return await keys.atomically(key, run, kind=job.digest)

    async def _run(self, job: Job, is_certain: bool, draft: Draft) -> Reply:
        """Run a script, and apply its effects to a draft. Unless the key `is_certain`, raise `_OtherKey`."""
        done = await self._workers.run(job._replace(snapshot=draft.snapshot, effects=draft.effects))
        if done.other_key is not None:
            if not is_certain and not done.has_used_key:
                raise _OtherKey(done.other_key)
            draft.other_key = done.other_key
            raise second_key(draft.key, done.other_key)
        draft.is_conditional = True
        draft.is_exclusive |= done.is_exclusive
        draft.reads_expiry |= done.reads_expiry
        for count, effect in enumerate(done.effects, 1):
            draft.apply(effect)
            if count % STEPS_AT_ONCE == 0:
                await asyncio.sleep(0)
        return done.reply

    async def _load(self, source: bytes) -> bytes:
        """Keep a script if it compiles; return its digest."""
        digest = hashlib.sha1(source, usedforsecurity=False).hexdigest().encode()
        if digest not in self._sources:
            failure = (await self._workers.run(Job(digest, source, [], [], True))).reply
            if isinstance(failure, Failure):
                raise InvalidRequest(failure.text.removeprefix("ERR "))
        if digest not in self._sources:
            self._sources[digest] = source
            self._bytes += len(source) + _ENTRY_BYTES
            while self._bytes > CACHE_BYTES_MAX:
                self._bytes -= len(self._sources.popitem(last=False)[1]) + _ENTRY_BYTES
        return digest

    async def _script(self, arguments: Arguments) -> Reply:
        match [arguments[0].upper(), *arguments[1:]]:
            case [b"LOAD", source]:
                return await self._load(source)
            case [b"EXISTS", *digests] if digests:
                return [int(digest.lower() in self._sources) for digest in digests]
            case [b"FLUSH", *mode]:
                if [one.upper() for one in mode] not in ([], [b"SYNC"], [b"ASYNC"]):
                    raise InvalidRequest("SCRIPT FLUSH only support SYNC|ASYNC option")
                self._sources, self._bytes = OrderedDict(), 0
                return OK
            case [b"KILL"]:
                return Failure("NOTBUSY No script blocks the gateway: each ends at its time limit.")
            case [b"LOAD" | b"EXISTS" | b"KILL" as name, *_]:
                raise InvalidRequest(f"wrong number of arguments for 'script|{name.decode().lower()}' command")
        raise InvalidRequest(f"unknown subcommand {quoted(arguments[0])}: SCRIPT supports LOAD, EXISTS, FLUSH and KILL")


def check_cluster(keyspace: Keyspace, what: str) -> None:
    """Raise `InvalidRequest` unless the cluster can commit any draft in one write."""
    if not keyspace.features.sequences:
        raise InvalidRequest(
            f"{what} needs cluster version {version_with('sequences')}: upgrade all nodes, then run `crdtkv upgrade`"
        )
