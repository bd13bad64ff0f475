"""The calls of fault classes that have their own.

The usual workload spreads a hundred calls over several types, levels and keys. Two of them rarely overlap on one key,
and a later write of a key repairs what a fault has left behind.
"""

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from crdtkv.sim.plan.shape import Shape
from crdtkv.sim.plan.workload import Call


def busy_keys(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterator[Call]:
    """Yield many quorum calls on one counter and one register, and rare puts of registers that no read repairs."""
    for number in range(200):
        read = _read(random, shape, datacenters, random.uniform(0, seconds), "register", "busy")
        count = replace(read, type="counter")
        put, increment = replace(read, kind="put", argument=f"v{number}"), replace(count, kind="increment", argument=1)
        yield random.choice((read, read, put, replace(read, kind="delete"), count, count, increment))
    for number in range(int(5 * seconds)):
        read = _read(random, shape, datacenters, number / 5, "register", f"unread {number % 3}")
        yield replace(read, kind="put", argument=f"u{number}")


def keys_written_once(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterator[Call]:
    """Yield one put for each of many keys, all in one data center."""
    for number in range(40):
        read = _read(random, shape, datacenters[:1], random.uniform(0, seconds), "register", f"k{number}")
        yield replace(read, kind="put", argument=f"v{number}", level=random.choice(("ONE", "LOCAL_QUORUM")))


def visited_keys(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterator[Call]:
    """Yield `keys_written_once`, some of whose sessions move on and read anywhere; and values that are renewed."""
    for put in keys_written_once(random, shape, datacenters, seconds):
        yield put
        if random.random() < 0.2:
            read = _read(random, shape, datacenters, put.at_s + 0.1, put.type, put.key)
            yield replace(put, at_s=read.at_s, kind="move", type="", key="", argument=read.client)
            yield read
    for number in range(6):
        at_s = random.uniform(0, seconds / 4)
        for kind in ("put", *random.choices(("touch", "touch", "delete", "put"), k=2)):
            read = _read(random, shape, datacenters, at_s, "lww", f"k{number}")
            ttl_ms = 0 if kind == "delete" else random.choice((1500, 1500, 5000))
            yield replace(read, kind=kind, argument=f"v{read.at_s}" if kind == "put" else None, ttl_ms=ttl_ms)
            at_s += random.uniform(0.1, 0.7)


def _read(random: Random, shape: Shape, datacenters: tuple[str, ...], at_s: float, type_tag: str, key: str) -> Call:
    client, datacenter = random.randrange(shape.clients), random.choice(datacenters)
    return Call(round(at_s, 4), client, datacenter, "get", type_tag, key, None, "LOCAL_QUORUM", with_context=False)
