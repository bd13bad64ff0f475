"""One run: a seed draws a cluster and the options of a bucket. The law is followed by a calm and a stormy period."""

import hashlib
import traceback
from collections import Counter
from dataclasses import replace
from random import Random

import crdtkv
from crdtkv.sim.actors.chaos import Chaos
from crdtkv.sim.plan import swarm
from crdtkv.sim.world.stored import InvariantViolated
from tests.simulation.recovery import runs
from tests.simulation.recovery.machine import Machine

from . import applications, law
from .applications import Applications, Promises
from .stage import staged

SHAPES = ((1, 1), (1, 3), (1, 4), (2, 1), (2, 3), (2, 3))
LEVELS = (*6 * ["LOCAL_QUORUM"], "ONE", "SLOPPY_QUORUM", "LOCAL_ALL", "REMOTE_QUORUM", "EACH_QUORUM")
#: Switches of mixed runs. The first two leave all nodes responsive.
STORMS = ("nats", "streams", "processes", "disk errors", "links", "ring")
STORM_S = 5.0


class Verdict(runs.Verdict):
    def __str__(self):
        return super().__str__().replace("simulation.recovery", "simulation.gateway")


def run_seed(seed, write=None):
    machine, counts, invariant, failure = Machine(seed, write), Counter(), "", None
    random = Random(f"gateways {seed}")
    datacenters, nodes = random.choice(SHAPES)
    homes = ["eu", "us" if datacenters > 1 and random.random() < 0.8 else "eu"]
    options, has_ttl = _options(random, datacenters, nodes, homes), random.random() < 0.5
    buckets = {
        "law": options | {"ttl_s": has_ttl * law.DEFAULT_TTL_S},
        "shared": options | {"ttl_s": has_ttl * applications.DEFAULT_TTL_S},
    }
    with staged(machine, buckets, datacenters, nodes, seed) as stage:
        machine.note(f"{datacenters} x {nodes} nodes, gateways in {homes}, {buckets['shared']}")
        try:
            _play(stage, random, homes, buckets["shared"], counts)
        except InvariantViolated as violated:
            invariant, failure = violated.violations[0].invariant, str(violated.violations[0])
        except Exception as error:
            invariant, failure = type(error).__name__, "\n  ".join(traceback.format_exc().splitlines()[-14:])
    return Verdict(seed, invariant, failure, counts, hashlib.sha256("\n".join(machine.log).encode()).hexdigest())


def _options(random, datacenters, nodes, homes):
    options = {"consistency": random.choice(LEVELS if datacenters > 1 else LEVELS[:-2])}
    choices = (
        (0.6, "conditional_datacenter", "eu"),
        (0.25, "datacenters", ["eu"]),
        (0.2, "replication_factor", min(nodes, 2)),
        (0.3 * ("us" not in homes), "elsewhere", "refuse"),
        (0.3, "gc_grace_s", 3600),
    )
    return options | {name: value for chance, name, value in choices if random.random() < chance}


async def _client_of(site):
    return await crdtkv.connect(site.config, datacenter="eu")


def _play(stage, random, homes, options, counts):
    machine, site, level = stage.machine, stage.site, options["consistency"]
    if level != "ONE":
        redis = stage.gateway(homes[1], "law")()
        counts["commands under the law"] += machine.wait(law.check_law(redis, random, "k", options["ttl_s"] > 0))
    is_local = "us" not in homes or "datacenters" in options
    calm = Promises(True, level != "ONE", level != "ONE", is_local, is_local or "conditional_datacenter" in options)
    on, fails_over = random.sample(STORMS, random.randint(1, 2)), random.random() < 0.3
    is_strict = level not in ("ONE", "SLOPPY_QUORUM") and not fails_over
    stormy = calm._replace(is_calm=False, reads_own_writes=is_strict, is_ordered=is_strict and {*on} <= {*STORMS[:2]})
    moves = len(site.plan.datacenters) > 1 and "elsewhere" not in options and random.random() < 0.4
    if moves:
        stormy = stormy._replace(is_local="us" not in homes)
        stormy = stormy._replace(is_decided=stormy.is_local or "conditional_datacenter" in options)
    periods = [Applications(random, "calm", calm, counts), Applications(random, "storm", stormy, counts)]
    patient = [stage.gateway(home, "shared") for home in homes]
    hasty = [stage.gateway(home, "shared", timeout=random.choice((1, 5)), failover=fails_over) for home in homes]
    stage.together(*(period.prepare(patient[0]()) for period in periods))
    machine.sleep(1)
    uses = random.sample(Applications.USES, random.randint(1, 3))
    stage.together(*(periods[0].work(connect(), uses, 1.0) for connect in 2 * patient))

    machine.note(f"== {on}, {stormy}")
    if site.plan.shape.nodes >= 3 and {*on}.isdisjoint(STORMS[2:5]):  # the other nodes must be there to overrule it
        site.set_clock(random.choice([*site.nodes.values()]), random.choice((-86_400, -30, 30, 86_400)))
        counts["wrong clocks"] += 1
    if moves:
        client, holders = machine.wait(_client_of(site)), ["eu", "us"] if "datacenters" in options else ["eu"]
        machine.wait(client.alter_bucket("shared", datacenters=holders))
        counts["moves"] += 1
    drawn = swarm.incidents(on, random, site.plan.shape, site.plan.datacenters, STORM_S)
    site.plan = replace(site.plan, incidents=tuple(one for one in drawn if one.kind != "ring_change"))
    chaos = Chaos(site, site.operator)
    machine.scheduler.after(STORM_S + 1, chaos.heal)
    stage.together(*(periods[1].work(connect(), uses, STORM_S) for connect in 2 * hasty))
    ended_s = machine.now_s
    machine.sleep(applications.DEFAULT_TTL_S + 1)
    if moves:
        machine.until(lambda: machine.wait(client.describe_bucket("shared")).pending, every_s=2)
    stage.settle(ended_s)
    reader = stage.gateway("eu", "shared", consistency="ALL")
    stage.together(*(period.check(reader()) for period in periods))
