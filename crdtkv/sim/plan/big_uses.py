"""The uses of a collection that spans keys (`actors.big_users`). A read asks 256 keys, so a run has few of them."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from random import Random

from crdtkv.crdt.parts import CHUNKED_PARTS
from crdtkv.sim.plan.workload import LEVELS, Call

#: The name of the switch and of the collection, and the share of mixed runs that have it.
BIG, BIG_SHARE = "big", 0.2
#: The first members share a key, which a node therefore loads packed (`crdt.packing`).
IN_ONE_KEY = CHUNKED_PARTS
_ADDS = 8


def draw_read(random: Random, type_tag: str) -> str:
    """Draw a kind of read; `iterate` is the collection's `scan`."""
    return random.choice(("size", "iterate", *(("ranking", "ranking") if type_tag == "board" else ())))


def draw_big_uses(random: Random, others: Sequence[Call]) -> Iterator[Call]:
    """Yield adds of ranges of numbered members and then a read, with the users and times of some other uses."""
    type_tag = random.choice(("set", "rwset", "board", "board", "map"))
    *adds, read = (
        Call(one.at_s, one.client, one.datacenter, "add", type_tag, BIG, None, "LOCAL_QUORUM", False)
        for one in sorted(random.choices(others, k=_ADDS + 1), key=lambda one: one.at_s)
    )
    start, stop = 1, 1 + IN_ONE_KEY
    for add in adds:
        stop += random.randint(1, 6)
        level, cancel_s = random.choice((*LEVELS, "EACH_QUORUM")), random.choice((0.0, 0.0, 0.0, 0.001, 0.05))
        yield replace(add, argument=(start, stop), level=level, cancel_s=cancel_s)
        start = stop
    # On slow links, a scan would outlast the run.
    yield replace(read, kind=draw_read(random, type_tag), cancel_s=random.choice((0.01, 10.0, 10.0)))
