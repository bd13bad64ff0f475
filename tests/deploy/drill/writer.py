"""The application of the drill, in a pod. It writes all the time, and remembers what was acknowledged.

Five times a second it puts a key, increments a counter, and now and then deletes a key. That key is an old one, so a
former node's volume has held it. Each line on its port is a command, which it answers with a line of JSON.
"""

import asyncio
import collections
import itertools
import json
import time

import crdtkv

PORT = 7000
PAUSES_S = {"steady": 0.2, "slow": 1.0}
LOADERS, LOAD_PAUSE_S = 12, 0.01


def connect(datacenter):
    address = f"crdtkv.crdtkv-{datacenter}.svc.cluster.local:7400"
    return crdtkv.connect(address, datacenter=datacenter, certificates="/etc/crdtkv-certificates", failover=False)


class Writer:
    def __init__(self, bucket):
        self.bucket = bucket
        self.kept, self.deleted = {}, set()
        self.counted = self.attempted = self.succeeded = 0
        self.failed = collections.Counter()
        self.is_paused, self.pace = False, "steady"
        self.turns, self.loaders = set(), []

    async def attempt(self, call):
        try:
            await call
        except crdtkv.CrdtkvError as error:
            self.failed[type(error).__name__] += 1
            print(time.strftime("%X"), type(error).__name__, str(error)[:200], flush=True)
            return False
        self.succeeded += 1
        return True

    async def run(self):
        for number in itertools.count():
            await asyncio.sleep(PAUSES_S[self.pace])
            if not self.is_paused:
                self.turns = {one for one in self.turns if not one.done()} | {asyncio.create_task(self.turn(number))}

    async def turn(self, number):
        if await self.attempt(self.bucket.put(f"k:{number}", number)):
            self.kept[f"k:{number}"] = number
        old = f"k:{number // 3}"
        if number % 6 == 0 and self.kept.pop(old, None) is not None and await self.attempt(self.bucket.delete(old)):
            self.deleted.add(old)
        self.attempted += 1
        if await self.attempt(self.bucket.counter("count").increment()):
            self.counted += 1

    async def load(self, first):
        for number in itertools.count(first, LOADERS):
            await self.attempt(self.bucket.put(f"load:{number % 200}", number))
            await asyncio.sleep(LOAD_PAUSE_S)

    async def check(self, datacenter):
        """Compare a data center with what was acknowledged, and report the requests since the last check."""
        was_paused, self.is_paused = self.is_paused, True
        try:
            await asyncio.gather(*self.turns)
            async with connect(datacenter) as kv:
                bucket = kv.bucket("carts")
                for _ in range(1 if datacenter == "eu" else 30):  # another data center is a moment behind
                    if not (wrong := await self.differences(bucket)):
                        break
                    await asyncio.sleep(1)
        finally:
            self.is_paused = was_paused
        told = {"wrong": wrong, "keys": len(self.kept), "succeeded": self.succeeded, "failed": dict(self.failed)}
        self.succeeded, self.failed = 0, collections.Counter()
        return told

    async def differences(self, bucket):
        found = {key: entry.value async for key, entry in bucket.scan("k:")}
        count = await bucket.counter("count").value()
        wrong = [f"{key} is lost" for key, value in self.kept.items() if found.get(key) != value]
        wrong += [f"{key} is back" for key in self.deleted & found.keys()]
        if not self.counted <= count <= self.attempted:
            wrong.append(f"the counter is {count}, not {self.counted} to {self.attempted}")
        return wrong[-20:]

    async def obey(self, reader, writer):
        answer = {}
        match (await reader.readline()).decode().split():
            case ["check", datacenter]:
                try:
                    answer = await self.check(datacenter)
                except crdtkv.CrdtkvError as error:
                    answer = {"wrong": [f"unreadable: {error!r}"]}
            case ["load"]:
                self.loaders += [asyncio.create_task(self.load(first)) for first in range(LOADERS)]
            case ["unload"]:
                while self.loaders:
                    self.loaders.pop().cancel()
            case ["slow" | "steady" as pace]:
                self.pace = pace
            case ["pause" | "resume" as command]:
                self.is_paused = command == "pause"
                await asyncio.gather(*self.turns)
        writer.write(json.dumps(answer).encode() + b"\n")
        writer.close()


async def main():
    async with connect("eu") as kv:
        writer = Writer(kv.bucket("carts"))
        async with await asyncio.start_server(writer.obey, port=PORT):
            await writer.run()


if __name__ == "__main__":
    asyncio.run(main())
