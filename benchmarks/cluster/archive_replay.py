"""How long the archived changes of a busy service take to restore, and how much temporary space they need.

The service has 100 million records of 1 KB, and a board of a million members. Each second, it overwrites 500 records,
creates 500 keys that expire, and makes 100 increments. Their TTL is a 48th of the period, as 30 minutes are of a day.

The changes are generated, and appended to the archive of an empty cluster much faster than a cluster could make them.
`backup restore` then loads them into one node. The records that did not change are not in the backup, so the time to
restore those is not included. The board is, although a day would restore it only once. Requires Linux.

Run: python benchmarks archive_replay [--minutes 15] [--members 1000000]
"""

import argparse
import asyncio
import contextlib
import os
import random
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from cluster.one_datacenter import config_of
from cluster.program import carried_out
from crdtkv.archive.accounting import Change
from crdtkv.archive.ledger import Series
from crdtkv.backup.archive_objects import archives_at
from crdtkv.backup.archive_writer import ArchiveWriter
from crdtkv.backup.destination import Directory
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.causality.version_vector import VersionVector
from crdtkv.client.big.layout import index_of
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import actor_name, identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import crdtkv_command
from crdtkv.wire.codec import BUS_VERSION, encode_frame
from crdtkv.wire.datacenter_messages import GeoBatch

RECORDS, ROUND_S, PER_MESSAGE = 100_000_000, 2, 10
ACTOR = actor_name("eu-1", 1)


class Service:
    """The changes as a node publishes them. Only expiries lie ahead of `began_ms`, so no node holds a write back."""

    def __init__(self, members: int, began_ms: int, ttl_s: int) -> None:
        self._ttl_s = ttl_s
        self._began_ms = began_ms
        self._players = [cbor.encode(str(uuid.uuid4())) for _ in range(members)]
        self._boards: dict[int, Entry] = {}
        self._register = Entry.empty("register")
        self._removed = Entry(self._register.state, CausalContext(VersionVector({ACTOR: 2}))).to_bytes()

    def board(self) -> Iterator[list[object]]:
        """Yield the rows of the whole board."""
        for player in self._players:
            self._increment(player)
        yield from ([0, _board_key(index), entry.to_bytes()] for index, entry in self._boards.items())

    def second(self, number: int) -> Iterator[list[object]]:
        """Yield the rows of one second, with the removals of the keys that have expired."""
        expiry = from_wall_ms(self._began_ms + 1000 * (number + self._ttl_s))
        for serial in range(500):
            yield [0, _key(f"record:{random.randrange(RECORDS)}"), self._put(2 + number).to_bytes()]
            yield [0, _key(f"session:{number:016}{serial:020}"), self._put(1, expiry).to_bytes()]
            if number >= self._ttl_s:
                yield [0, _key(f"session:{number - self._ttl_s:016}{serial:020}"), self._removed]
        for player in random.choices(self._players, k=100):
            yield self._increment(player)

    def _increment(self, player: bytes) -> list[object]:
        index = index_of(player)
        before = self._boards.get(index) or Entry.empty("board")
        delta = before.delta("increment", [player, 1], self._event(before.context.highest(ACTOR) + 1))
        self._boards[index] = before.merge(delta)
        return [0, _board_key(index), delta.to_bytes(), cbor.encode(before.context.to_wire())]

    def _put(self, counter: int, expiry: int | None = None) -> Entry:
        seen = CausalContext(VersionVector({ACTOR: counter - 1} if counter > 1 else {}))
        before = Entry(self._register.state, seen)
        return before.merge(before.delta("put", [cbor.encode(os.urandom(1000))], self._event(counter), None, expiry))

    def _event(self, counter: int) -> Event:
        return Event(Dot(ACTOR, counter), from_wall_ms(self._began_ms) + counter, True)


def _key(name: str) -> bytes:
    return identity_of("default", "register", name)


def _board_key(index: int) -> bytes:
    return identity_of("default", "board", f"players#big:{index:02x}")


def extend_archive(place: Path, members: int, seconds: int) -> None:
    """Append the changes of the service, in a series for each hour."""
    (archive,) = archives_at(Directory(place))
    writer, ledger = ArchiveWriter(archive), archive.ledger()
    began_ms, ledger.run = ledger.last_ms + 1, "ff"
    service = Service(members, began_ms, seconds // 48)
    for second in range(0, seconds, ROUND_S):
        at_ms = began_ms + 1000 * second
        if second % 3600 == 0:
            times = dict.fromkeys(("began_ms", "first_ms", "last_ms"), at_ms)
            number = ledger.series[-1].number + 1
            ledger.series.append(Series(number=number, run=ledger.run, replicated_ms={}, format=2, **times))
        rows = [row for one in range(second, second + ROUND_S) for row in service.second(one)] if second else []
        batches = [rows[first : first + PER_MESSAGE] for first in range(0, len(rows), PER_MESSAGE)]
        batches = batches or [[row] for row in service.board()]
        ledger.until_ms = ledger.polled_ms = ledger.series[-1].last_ms = at_ms
        frames = [encode_frame(0, [GeoBatch("eu-1", ACTOR, batch)], BUS_VERSION) for batch in batches]
        writer.append(ledger, [Change(at_ms, frame) for frame in frames])


def restore(place: Path, cluster: Path, seconds: int) -> None:
    """Restore the latest data, and print the figures."""
    temporary, began_s, peak = cluster / "temporary", time.monotonic(), 0
    temporary.mkdir()
    command = crdtkv_command("backup", "restore", place, "--at", "latest")
    with subprocess.Popen(command, cwd=cluster, env=os.environ | {"TMPDIR": str(temporary)}) as process:
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            peak = max(peak, size_of(temporary))
            time.sleep(0.5)
    if ended[1]:
        raise SystemExit("the restore failed")
    took_s, usage = time.monotonic() - began_s, ended[2]
    print(f"the command took {usage.ru_utime + usage.ru_stime:.0f} s of CPU, {usage.ru_maxrss >> 10} MiB of memory, "
          f"and {peak >> 20:,} MiB in TMPDIR")  # fmt: skip
    print(f"{size_of(place) >> 20:,} MiB of changes took {took_s:.0f} s, or {24 * took_s / seconds:.1f} h a day")


def size_of(directory: Path) -> int:
    """Return the bytes of the files in a directory, which may vanish meanwhile."""
    size = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                size += os.stat(os.path.join(folder, name)).st_size
    return size


async def measure(directory: Path, members: int, seconds: int) -> None:
    """Make the archive, and restore it."""
    place = directory / "backups"
    async with LocalCluster(config_of(1, 1), directory / "lost"):
        await carried_out("backup", "follow", place, "--once", cwd=directory / "lost")
    # In a process of its own, or the restore would inherit its peak of memory.
    with ProcessPoolExecutor(1) as pool:
        pool.submit(extend_archive, place, members, seconds).result()
    async with LocalCluster(config_of(1, 1), directory / "rebuilt"):
        await asyncio.to_thread(restore, place, directory / "rebuilt", seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=15)
    parser.add_argument("--members", type=int, default=1_000_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="crdtkv-archive-") as directory:
        asyncio.run(measure(Path(directory), arguments.members, round(60 * arguments.minutes)))


if __name__ == "__main__":
    main()
