"""`stats`: how many keys there are and how large they are, estimated from a sample of the partitions."""

import heapq
import math
import random
from collections import defaultdict
from collections.abc import Iterable
from itertools import product
from typing import Annotated, Any

import typer

from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Json
from crdtkv.cli.output import as_json, say, shown, table
from crdtkv.cli.session import cluster_of, with_client
from crdtkv.client.client import Client
from crdtkv.client.for_each import for_each
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.register import Register
from crdtkv.ids import parse_identity
from crdtkv.operations.buckets import with_live_buckets
from crdtkv.quorum.level import ONE

LARGEST_SHOWN = 5
_AT_ONCE = 8
_KINDS = ("bucket", "type", "keys", "tombstones", "MiB", "mean_bytes", "most_siblings")
_LARGEST = ("bytes", "bucket", "type", "key")


class _Kind:
    """What was found of the keys of one bucket and type."""

    def __init__(self) -> None:
        self.keys = self.tombstones = self.size = 0
        self.siblings = 0

    def add(self, entry: Entry) -> None:
        self.size += entry.size
        if entry.is_tombstone:
            self.tombstones += 1
            return
        self.keys += 1
        state = entry.state
        self.siblings = max(self.siblings, len(state.versions) if isinstance(state, Register) else 1)


class Found:
    """What was found in some partitions; `largest` are bytes and identities, the largest first."""

    def __init__(self) -> None:
        self.kinds: defaultdict[tuple[str, str], _Kind] = defaultdict(_Kind)
        self.largest: list[tuple[int, bytes]] = []

    def add(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Add entries, given with their identities."""
        sizes = self.largest
        for identity, encoded in rows:
            key, entry = parse_identity(identity), Entry.from_bytes(encoded)
            self.kinds[key.bucket, key.type_tag].add(entry)
            sizes.append((len(encoded), identity))
        self.largest = heapq.nlargest(LARGEST_SHOWN, sizes)


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(stats)


def stats(
    share: Annotated[
        float, typer.Option(help="Fraction of the partitions to sample; 1 reads everything.", min=0.0, max=1.0)
    ] = 0.05,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    json_output: Json = False,
) -> None:
    """Estimate key counts and sizes by bucket and type.

    Also lists the largest keys in the sample.
    """
    placements = with_live_buckets(cluster_of(config), dc).placements

    async def act(client: Client) -> tuple[int, int, Found]:
        buckets = [bucket for bucket, placement in placements.items() if placement.includes(client.datacenter)]
        partitions = client.topology.partitions
        sample = random.sample(range(partitions), max(1, math.ceil(partitions * share)))
        return partitions, len(sample), await _read(client, buckets, sample)

    partitions, read, found = with_client(config, dc, None, 10.0, act)
    factor = partitions / read
    rows: list[list[Any]] = [
        [
            *kind,
            round(one.keys * factor),
            round(one.tombstones * factor),
            round(one.size * factor / 1024**2, 3),
            round(one.size / (one.keys + one.tombstones)),
            one.siblings,
        ]
        for kind, one in sorted(found.kinds.items())
    ]
    keys = [(size, parse_identity(identity)) for size, identity in found.largest]
    largest = [(size, key.bucket, key.type_tag, shown(key.key)) for size, key in keys]
    if json_output:
        as_json(
            {
                "partitions": partitions,
                "partitions_read": read,
                "kinds": [dict(zip(_KINDS, row, strict=True)) for row in rows],
                "largest": [dict(zip(_LARGEST, row, strict=True)) for row in largest],
            }
        )
        return
    estimated = "counted" if read == partitions else f"estimated from {read} of {partitions} partitions"
    table(f"one replica of each key, {estimated}", _KINDS, rows)
    if largest:
        say("")
        table("the largest", _LARGEST, largest)


async def _read(client: Client, buckets: list[str], partitions: list[int]) -> Found:
    """Return what there is of some buckets in some partitions."""
    found = Found()

    async def read(place: tuple[int, str]) -> None:
        found.add(await client.entries_in(*place, consistency=ONE))

    await for_each(product(partitions, buckets), read, _AT_ONCE)
    return found
