"""Applications that never stop: each key has one writer, in one data center, and every write enters the model.

Keys expire on the full hour, when no scene plays, so the model needs no tolerance for expiries.
"""

import asyncio
import functools
import itertools
import json
import math
from typing import NamedTuple

from crdtkv import CrdtkvError
from crdtkv.client.big.layout import index_of
from crdtkv.encoding import cbor
from crdtkv.operations.survey import connect_to

from .model import EXPIRY, VALUE, anything, visible

HOUR_S = 3600
PAUSE_S = 1.0


class Key(NamedTuple):
    bucket: str
    type: str
    name: str

    def __repr__(self):
        return "/".join(self)

    @property
    def is_big(self):
        return "#big:" in self.name


KEYS = [
    *(Key("default", "board", f"players#big:{index:02x}") for index in (0, 1)),
    *(Key("default", kind, "user") for kind in ("register", "map")),
    *(Key("carts", kind, "cart") for kind in ("set", "rwset", "counter")),
    *(Key("sessions", kind, "session") for kind in ("set", "map", "counter")),
    *(Key("cache", kind, "page") for kind in ("register", "lww")),
    *(Key("invoices", kind, "invoice") for kind in ("register", "set", "bcounter")),
    *(Key("orders", kind, "order") for kind in ("register", "map")),
    Key("locks", "register", "number"),
]
BUCKETS = sorted({key.bucket for key in KEYS})


class Applications:
    """They write the `busy` keys. A key whose write is in doubt is `retired`, and a new one takes its place."""

    def __init__(self, machine, model, random, config):
        self._machine, self._model, self._random = machine, model, random
        self._numbers = itertools.count(1)
        self.keys, self.busy, self.retired = [*KEYS], [*KEYS], set()
        self._writing = set()
        self._homes = {key[:2]: random.choice([*config.datacenters]) for key in KEYS}
        self.clients = {name: machine.wait(connect_to(config, name).open()) for name in config.datacenters}
        machine.loop.call_soon(self._next)

    def home_of(self, key):
        return "eu" if key.bucket in ("invoices", "locks") else self._homes[key[:2]]

    def finish_writes(self):
        self._machine.until(lambda: self._writing and f"writing {self._writing}", every_s=0.02)

    def write(self, key, deletes=False):
        self._start(key, self._steps(key, deletes))

    def revoke(self, key):
        """Remove one member of a set, and add the others again."""
        handle = self.clients[self.home_of(key)].bucket(key.bucket).of_type(key.type, key.name)
        first, *others = sorted(self._model.histories[key][-1].states[0] or ["nobody"])
        steps = [(functools.partial(handle.add, one), lambda state, one=one: state | {one: True}) for one in others]
        self._start(key, [(lambda: handle.remove(first), _without(first)), *steps])

    def _start(self, key, steps):
        if key not in self._writing and key not in self.retired:
            self._writing.add(key)
            self._machine.loop.create_task(self._write(key, steps)).add_done_callback(asyncio.Task.result)

    def _next(self):
        if self.busy:
            self.write(self._random.choice(self.busy), deletes=self._random.random() < 0.1)
        self._machine.loop.call_later(self._random.uniform(0, PAUSE_S), self._next)

    async def _write(self, key, steps):
        try:
            for call, effect in steps:
                await self._enter(key, call, effect)
        except CrdtkvError:
            pass
        self._writing.remove(key)

    async def _enter(self, key, call, effect):
        version = self._model.begin(key, self._machine.now_s, effect)
        try:
            await call()
        except CrdtkvError as error:
            if error.maybe_applied:
                version.change, version.states = anything, [None]
                self._machine.note(f"    {key} is in doubt: {error}")
                self._retire(key)
            else:
                self._model.refuse(key, version)
            raise
        version.ended_s = self._machine.now_s

    def _retire(self, key):
        self.retired.add(key)
        self.keys[self.keys.index(key)] = key._replace(name=f"{next(self._numbers)}{key.name}")

    def _steps(self, key, deletes):
        """Yield the calls of one use of a key, each with its effect on a state."""
        bucket, number = self.clients[self.home_of(key)].bucket(key.bucket), next(self._numbers)
        handle, now_s = bucket.of_type(key.type, key.name), self._machine.now_s
        expiry = {EXPIRY: HOUR_S * (math.ceil(now_s / HOUR_S) + self._random.choice((0, 0, 0, 30)))}

        def added(state):
            return state | {VALUE: state.get(VALUE, 0) + number}

        if key.bucket == "locks":
            yield lambda: bucket.modify(key.name, lambda old: old + number, default=0), added
        elif deletes and key.type != "bcounter":
            yield handle.delete, lambda _: {}
        elif key.bucket == "cache":
            yield lambda: handle.put(number, ttl=expiry[EXPIRY] - now_s), lambda _: {VALUE: number} | expiry
        elif key.type == "register":
            yield lambda: handle.put(number), lambda _: {VALUE: number}
        elif key.type.endswith("counter"):
            yield lambda: handle.increment(number), added
        else:
            yield self._change_of_a_part(key, bucket, handle, number)
        if key.bucket == "sessions":
            yield lambda: handle.expire(expiry[EXPIRY] - self._machine.now_s), lambda state: state and state | expiry

    def _change_of_a_part(self, key, bucket, handle, number):
        if key.type == "map":
            name = f"field{number % 4}"
            if number % 5 == 0:
                update = functools.partial(handle.update, put={"note": number}, delete=[name])
                return update, lambda state: _without(name)(state) | {"note": number}
            return lambda: handle.lww(name).put(number), lambda state: state | {name: number}
        if key.is_big:
            board, name = bucket.big_board(key.name[:-7]), _player(int(key.name[-2:], 16), number % 4)
            if number % 3 == 0:
                return lambda: board.set_many({name: number}), lambda state: state | {name: number}
            return lambda: board.increment(name, number), lambda state: state | {name: state.get(name, 0) + number}
        members = visible(self._model.histories[key][-1].states[0], self._machine.now_s)
        if members and key.bucket != "sessions" and self._random.random() < 0.4:
            name = self._random.choice(sorted(members))
            return lambda: handle.remove(name), _without(name)
        return lambda: handle.add(f"m{number}"), lambda state: state | {f"m{number}": True}


def _without(part):
    return lambda state: {one: content for one, content in state.items() if one != part}


@functools.cache
def _player(index, number):
    names = (f"player{number}.{salt}" for salt in itertools.count())
    return next(name for name in names if index_of(cbor.encode(name)) == index)


def states_in(file, bucket):
    """Return the states of the keys in an export."""
    found = {}
    for record in map(json.loads, file.read_text().splitlines()):
        state = {one["value"]: True for one in record.get("members", ())}
        state |= {one["value"]: one["score"] for one in record.get("scores", ())}
        state |= {one["field"]: one["value"] for one in record.get("fields", ())}
        state |= {VALUE: record["value"]} if record.get("value") else {}
        if expiry_s := record.get("key_expires_at_s") or record.get("expires_at_s"):
            state[EXPIRY] = HOUR_S * round(expiry_s / HOUR_S)
        found[Key(bucket, record.get("type", "register"), record["key"])] = state
    return found
