"""Guards (`crdt.guards`) for some writes of a plan."""

from dataclasses import replace
from random import Random

from crdtkv.checking.history import WRITES
from crdtkv.crdt.guards import ANSWER, EXISTS, EXPIRY, PLAIN, STATE
from crdtkv.sim.plan.workload import Call

_COLLECTIONS = frozenset(("set", "rwset", "gset", "board", "map"))


def with_guards(random: Random, calls: tuple[Call, ...]) -> tuple[Call, ...]:
    """Let some writes rely on their client's last read of the key, in a third of the runs."""
    share = random.choice((0.0, 0.0, 0.0, 0.0, 0.2, 0.5))

    def changed(call: Call) -> Call:
        if call.kind not in WRITES or call.with_context or call.level == "LINEARIZABLE" or random.random() >= share:
            return call
        usual = PLAIN if (call.type, call.kind) == ("register", "put") else EXISTS
        probes = (EXISTS, usual, STATE, EXPIRY, ANSWER if call.type in _COLLECTIONS else usual)
        return replace(call, guard=random.choice(probes))

    return tuple(map(changed, calls)) if share else calls
