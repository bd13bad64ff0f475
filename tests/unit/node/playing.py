"""Random operations on two clusters, to check that a fast path stores what the general one does."""

from collections.abc import Callable
from random import Random
from typing import Any, TypeVar

import pytest

from crdtkv.config.model import ClusterConfig
from crdtkv.encoding import cbor
from crdtkv.node.attempts.operations import records_in
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import is_successor
from tests.unit.node.several_nodes import Cluster, config

ELEMENTS = [cbor.encode_value(f"e{number}") for number in range(4)]
OPERATIONS: dict[str, list[Callable[[Random], tuple[str, list[Any]]]]] = {
    "register": [lambda random: ("put", [bytes([0x18, random.randrange(24, 256)])]), lambda _: ("delete", [])],
    "lww": [lambda random: ("put", [bytes([0x18, random.randrange(24, 256)])]), lambda _: ("delete", [])],
    "counter": [lambda random: ("increment", [random.randint(-3, 3)]), lambda _: ("delete", [])],
    "set": [lambda random: ("add", [random.choice(ELEMENTS)]), lambda random: ("remove", [random.choice(ELEMENTS)])],
    "flag": [lambda _: ("enable", []), lambda _: ("disable", [])],
    "dwflag": [lambda _: ("enable", []), lambda _: ("disable", [])],
    "map": [
        lambda random: ("update", [["counter", b"hits"], "increment", random.randint(1, 3)]),
        lambda random: ("update", [["register", b"name"], "put", random.choice(ELEMENTS)]),
    ],
}
every_mixture = pytest.mark.parametrize("type_tags", [*([tag] for tag in OPERATIONS), list(OPERATIONS)], ids="-".join)


def ungrouped(core, row, value):
    """Return a row without what depends on how the writes of a step were grouped into messages."""
    if row[:1] == b"t":  # a replica that gets a write together with its delete never shows the value
        return core.parts.replica.entries.tombstones.get(row[1:])._replace(shown_ms=0)
    return sorted(records_in(value)) if row[:1] == b"p" else value


class Playing(Cluster):
    """A data center without read repair and anti-entropy, which would bring other messages."""

    def __init__(self, model: ClusterConfig | None = None) -> None:
        super().__init__(model or config(3, repair={"interval_s": 3600, "rebuild_s": 3600, "read_share": 0}))

    def everything(self) -> dict[str, object]:
        """Return all rows of all nodes, their Merkle roots and their clocks."""
        return {
            name: (
                # The journal and snapshots of the trees depend on how writes were grouped into commits.
                [
                    (row, ungrouped(core, row, value))
                    for row, value in self.stores[name].scan(b"", b"\xff", 10_000)
                    if row[:1] not in b"rs"
                ],
                core.parts.anti_entropy.roots(),
                core.parts.replica.clock.last,
                sorted((held.digest, held.is_noted) for held in core.parts.replica.entries._cache._held.values()),
            )
            for name, core in self.cores.items()
        }


P = TypeVar("P", bound=Playing)


def check_that_adopting_is_merging(
    monkeypatch: pytest.MonkeyPatch, begin: Callable[[], P], plays: Callable[[P, int, list[str]], None], tags: list[str]
) -> None:
    """Play the same with and without adopting; check that all nodes hold the same, and that most writes are adopted."""
    adopt = Replica._adopt
    for seed in range(6):
        adopted: list[bool] = []

        def counted(self: Replica, *arguments: Any, adopted: list[bool] = adopted) -> bool:
            adopted.append(adopt(self, *arguments))
            return adopted[-1]

        monkeypatch.setattr(Replica, "_adopt", counted)
        monkeypatch.setattr("crdtkv.node.replica.replica.is_successor", is_successor)
        adopting = begin()
        plays(adopting, seed, tags)
        monkeypatch.setattr(Replica, "_adopt", lambda *_: False)
        monkeypatch.setattr("crdtkv.node.replica.replica.is_successor", lambda *_: False)
        merging = begin()
        plays(merging, seed, tags)
        assert adopting.everything() == merging.everything()
        assert adopted.count(True) >= 10, "most writes find the entry that they were made on"
