"""Compare two designs for retrying a write, in the simulator: tentative writes, and duplicates that merge.

The second is a prototype that is patched into the real cores, so it requires an interpreted build. The dot of a write
is its operation ID and the timestamp that of its first attempt; a retry is applied without a search, and merges with
the original. IDs are never folded away, so the entry sizes are those within one round of tombstone collection.

One node of three is killed or paused for a second during increments, puts and deletes at `LOCAL_QUORUM`.

Run: python benchmarks retry_designs [--runs 40]
"""

import argparse
import sys
from collections import defaultdict
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, nullcontext
from random import Random
from unittest.mock import patch

from crdtkv.causality.dot import Dot
from crdtkv.checking.verdict import judge
from crdtkv.client.core.writing import Write
from crdtkv.crdt.causal import Event
from crdtkv.node.coordinate.mutation import Mutation
from crdtkv.node.coordinate.mutation_flow import MutationFlow
from crdtkv.node.replica.operations import Record
from crdtkv.node.replica.replica import Replica
from crdtkv.sim.plan.incidents import Incident
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.shape import Shape, Weather
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.runs.run import Run
from crdtkv.sim.world.stored import InvariantViolated
from crdtkv.storage import rows

CALLS = 120
SECONDS = 1.5


def duplicates_merge() -> AbstractContextManager[object]:
    """Replace searching and fencing by dots that are the same in every attempt."""
    make, mint = MutationFlow._make, Replica.event
    timestamps: dict[str, int] = {}
    actors: list[str] = []

    def make_once(flow: MutationFlow, mutation: Mutation) -> None:
        operation_id = mutation.request.operation_id
        actor = f"eu-1.{operation_id[:8].hex()}"  # the form of an actor
        held = flow._local.entry(mutation.key)[0]
        if held is not None and Dot(actor, 1) in held.context:
            flow._complete(mutation, Record(operation_id, actor, 1, timestamps[actor]))
            return
        mutation.request = mutation.request._replace(begin_by_ms=0)
        actors.append(actor)
        make(flow, mutation)
        actors.pop()

    def event(replica: Replica, *arguments: object) -> Event:
        minted = mint(replica, *arguments)
        return Event(Dot(actors[-1], 1), timestamps.setdefault(actors[-1], minted.timestamp)) if actors else minted

    patches = ExitStack()
    patches.enter_context(patch.object(Write, "_tentative_under", lambda *_: None))
    patches.enter_context(patch("crdtkv.client.core.writing.BEGIN_WITHIN_S", 0.0))  # retry as soon as the other design
    patches.enter_context(patch.object(MutationFlow, "_find", MutationFlow._read))
    patches.enter_context(patch.object(MutationFlow, "_make", make_once))
    patches.enter_context(patch.object(Replica, "event", event))
    return patches


def plan_of(seed: int) -> Plan:
    """Draw calls on one counter and one register, and the failure of a node."""
    random = Random(seed)
    calls = []
    for number in range(CALLS):
        kind, type_tag, argument = random.choices(
            [("increment", "counter", 1), ("put", "register", f"v{number}"), ("delete", "register", None)], [5, 4, 1]
        )[0]
        at_s = SECONDS * number / CALLS
        calls.append(Call(at_s, number % 3, "eu", kind, type_tag, "k", argument, "LOCAL_QUORUM", False))
    failure = Incident(random.uniform(0.2, 1), random.choice(["kill", "pause"]), f"eu-{random.randint(1, 3)}", "", 1.0)
    return Plan(seed, SECONDS + 1, Shape(datacenters=1), Weather(0.01), (failure,), tuple(calls))


def measure(design: Callable[[], AbstractContextManager[object]], runs: int) -> list[str]:
    """Return the figures of a design. Only what clients observe is checked, as the monitors know only the first."""
    failed = wrong = largest = 0
    slowest_s = 0.0
    for seed in range(runs):
        with design(), patch.object(Run, "_check", lambda _: None):
            run = Run(plan_of(seed))
            run.cluster.monitors._of_event = defaultdict(list)
            try:
                run.execute()
                violations = judge(run.history)
            except InvariantViolated as error:
                violations = error.violations
        if violations:
            wrong += 1
            print(f"seed {seed}: {violations[0]}", file=sys.stderr)
        failed += sum(operation.outcome != "ok" for operation in run.history)
        slowest_s = max(slowest_s, *(one.ended - one.began for one in run.history if one.outcome == "ok"))
        stored = run.cluster.world.nodes["eu-1"].disk.committed(*rows.DATA_RANGE)
        largest = max(largest, *(len(entry) for _, entry in stored))
    return [f"{failed} of {runs * CALLS}", f"{wrong} of {runs}", f"{slowest_s:.2f}", f"{largest}"]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--runs", type=int, default=40)
    count = parser.parse_args().runs
    print("| Design | Failed writes | Runs with a violation | Slowest write (s) | Largest entry (bytes) |")
    for name, chosen in (("Tentative writes", nullcontext), ("Duplicates merge", duplicates_merge)):
        print("|", " | ".join([name, *measure(chosen, count)]), "|", flush=True)
