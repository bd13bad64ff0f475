"""`Story`: one run. Its seed turns on some kinds of scenes, and hours pass between them.

The operator follows the manual, and heeds a refusal. It takes no precaution that a command does not ask for.
"""

import asyncio
import contextlib
import math
from dataclasses import replace
from pathlib import Path
from random import Random

from crdtkv import CrdtkvError
from crdtkv.backup.later_writes import MAY_BE_COPY
from crdtkv.backup.undo_commit import GuardedCommit
from crdtkv.ids import parse_identity
from crdtkv.sim.actors.chaos import Chaos
from crdtkv.sim.plan import swarm
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.shape import Shape, Weather
from crdtkv.sim.world.stored import violated
from tests.simulation.planting import replaced

from .applications import BUCKETS, HOUR_S, Applications, Key
from .in_turn import InTurn
from .machine import Process
from .model import anything
from .oracle import DAY_S, PLACE, Oracle, iso, window_at
from .site import Site, Sites

REAL, SPARE = 1, 2
#: Data centers, and nodes in each.
SHAPES = ((1, 1), (1, 3), (1, 3), (1, 4), (2, 1), (2, 1), (2, 3))
#: The switches of mixed runs that a storm may turn on. None of them may lose an acknowledged write.
STORMS = ("processes", "disk errors", "links", "nats", "streams", "ring", "node removed")
#: An archiver that runs has a write after this long.
ARCHIVED_S = 5.0
SCENES = 8


class Story:
    def __init__(self, seed, machine):
        self.seed, self.machine, self.random = seed, machine, Random(f"story {seed}")
        self.oracle, self.sites = Oracle(machine), Sites(machine)
        datacenters, nodes = self.random.choice(SHAPES)
        self.shape = Shape(datacenters=datacenters, nodes=nodes, partitions=self.random.choice((1, 2)))
        self.is_archived, self.has_wrong_clocks = self.random.random() < 0.85, self.random.random() < 0.3
        self.oracle.scope = ("--dc", "eu") if self.random.random() < 0.25 else ()
        self.archiver = None
        #: Times at which the real cluster was serving.
        self.moments = []

    @property
    def site(self):
        return self.oracle.site

    @property
    def now_s(self):
        return self.machine.now_s

    def play(self, names=None):
        random, oracle = self.random, self.oracle
        kinds = [self.bad_deploy, self.disaster, self.rehearsal, self.storm, self.night, self.needless_restore]
        kinds += [self.dropped_bucket, self.moved_bucket, self.lost_datacenter, self.snapshots, self.lost_object]
        kinds = [self.backup, *random.sample(kinds, 4)]
        kinds += {8: [self.snapshots_before_a_drop], 9: [self.undelete_before_restore]}.get(self.seed % 10, [])
        if self.shape.datacenters > 1:
            kinds += ([self.separate_networks], [self.partition], [])[self.seed % 3]  # as often as each of the others
        with oracle.watching_backups():
            oracle.site = self._started(REAL)
            self.applications = oracle.applications = Applications(self.machine, oracle.model, random, self.site.config)
            self._keep_archiver()
            self._work()
            oracle.must("create")
            for scene in [getattr(self, name) for name in names] if names else random.choices(kinds, k=SCENES):
                self._skip(random.choice((0, 0, 2, 13, 25)) * HOUR_S)
                self.machine.note(f"== {scene.__name__}")
                oracle.clock_error_s = random.choice((0, -2 * DAY_S, 9 * DAY_S)) * self.has_wrong_clocks
                self._work()
                scene()
                self._keep_archiver()
                self.look_back()
            oracle.settle()
            oracle.check("serving")

    def look_back(self):
        for bucket in ("sessions", self.random.choice(BUCKETS)):
            self.oracle.export(bucket, *self._source())

    def backup(self):
        """Back up and prune, perhaps while one node's clock is overruled."""
        days, node = self.random.choice((0, 1, 1, 2)), self.random.choice([*self.site.nodes.values()])
        retention = ("--keep-days", days) if days else ("--keep", self.random.randint(1, 2))
        if self.has_wrong_clocks and self.shape.nodes >= 3:
            self.site.set_clock(node, self.random.choice((-2, 2)) * DAY_S)
            self.machine.sleep(3)
        self.oracle.prune("create", *self.random.choice(((), retention)), days=days)
        self.oracle.prune("prune", *retention, days=days)
        self.site.set_clock(node, 0)

    def night(self):
        """Let sessions expire and be collected, then use their keys again."""
        self._await_collection()
        self._work()

    def _await_collection(self):
        self._skip(2 * HOUR_S)
        for _ in range(12 * self.shape.datacenters):
            self.applications.busy = [key for key in self.applications.keys if key.bucket == "default"]
            self.machine.sleep(0.3 * self.shape.datacenters**2)
            self._skip(305)
        counters = [node.core.stats.counters for node in self.site.nodes.values()]
        self.oracle.counts["nights with collection"] += any(one.get("tombstones_collected") for one in counters)

    def storm(self):
        """Let the faults of a mixed run strike, with a backup among them."""
        site, on = self.site, self.random.sample(STORMS, 2)
        drawn = swarm.incidents(on, self.random, self.shape, site.plan.datacenters, 6.0)
        site.plan = replace(site.plan, incidents=tuple(one for one in drawn if one.kind != "ring_change"))
        chaos = Chaos(site, site.operator)
        if self.archiver and self.random.random() < 0.3:
            self.machine.cancel(self.archiver.task)
        for _ in range(3):
            self.machine.sleep(self.random.uniform(1, 3))
            self.moments.append(self.now_s)
        self.oracle.run("create", "--wait", 1, interrupt_at_s=self.now_s + self.random.choice((0.03, 5)))
        chaos.heal()
        self.oracle.settle()

    def partition(self):
        """Back up `eu` while it lacks the writes of `us`, and processes restart. The link may never return."""
        site, random = self.site, self.random
        if self.shape.datacenters == 1:
            return
        self._catch_up()
        self.oracle.settle()
        for ends in (("eu", "us"), ("us", "eu")):
            site.nats.cut(*ends, is_cut=True)
        self._work(10)
        if random.random() < 0.5:  # a restarted node cannot publish its backlog again
            self._hold()
            self.machine.sleep(1)
            site.nats.streams["us"].refuses = True
        for node in [node for node in site.nodes.values() if random.random() < 0.7]:
            random.choice((site.stop, site.shut_down))(node)
            self.machine.sleep(random.uniform(0, 1))
            site.start(node)
        if self.archiver and random.random() < 0.3:
            self.machine.cancel(self.archiver.task)
            self._keep_archiver()
        self.machine.sleep(10)
        self.oracle.must("create", "--dc", "eu")
        self.machine.sleep(1)
        self.moments.append(self.now_s)
        for bucket in random.sample(BUCKETS, 3):
            self.oracle.export(bucket, *self._source(is_recent=True))
        site.nats.streams["us"].heal()
        if self.is_archived and random.random() < 0.7:
            self._outlive_archiver()
        else:
            site.nats.heal()
            self.oracle.settle()

    def _outlive_archiver(self):
        """Lose the archiver during a partition, and the cluster after a later backup of `eu`."""
        self._hold()
        self.machine.sleep(ARCHIVED_S + 1)
        self.machine.cancel(self.archiver.task)
        self._skip(self.random.choice((0, 300, 6 * HOUR_S)))
        if self.random.random() < 0.4:  # the link returns, and archived keys end and are collected
            self.site.nats.heal()
            for key in self.applications.keys:
                self.applications.write(key, deletes=True)
            self._await_collection()
            self._hold()
            self.oracle.settle()
        for key in self.applications.keys:  # what `us` writes now is saved nowhere
            if self.applications.home_of(key) == "eu":
                self.applications.write(key)
        self.machine.sleep(ARCHIVED_S + 1)
        self.oracle.must("create", "--dc", "eu")
        self._lose_cluster([])

    def lost_object(self):
        """Lose, truncate or damage an object of the archive. The times that are still listed must be served."""
        paths = sorted(Path(PLACE).glob(self.random.choice(("archives/*.gz", "changes/2/*/*/*"))))
        if not paths:
            return
        if self.random.random() < 0.5:
            self.machine.cancel(self.archiver.task)
        path = self.random.choice(paths[self.random.choice((0, -3)) :])
        self.machine.note(f"{path} is lost")
        if (chance := self.random.random()) < 0.5:
            path.unlink(missing_ok=True)
        elif chance < 0.75 or not path.exists() or path.stat().st_size < 6:
            path.write_bytes(b"\x1f")
        else:
            content = path.read_bytes()
            path.write_bytes(content[:-6] + bytes([content[-6] ^ 1]) + content[-5:])
        self._keep_archiver()
        self._work()
        for at_s in self.moments[-3:]:
            is_offered, bucket = self.oracle.can_recover(at_s, "--verify"), self.random.choice(("default", "carts"))
            done = self.oracle.export(bucket, ("--at", iso(at_s)), window_at(at_s))
            if is_offered and "skips it" in done.output["stderr"]:
                violated("archive", f"{iso(at_s)} is listed, but needs {path}")
        self._work()
        self.oracle.must("create")

    def bad_deploy(self):
        bucket, random = self.random.choice(BUCKETS), self.random
        if random.random() < 0.3:
            random.choice((self.revocation, self.raced_undo))()
            return
        source, window = self._source(is_for_later=True)
        if random.random() < 0.3:  # the damage is still on its way during the undo
            stream = random.choice([*self.site.nats.streams.values()])
            stream.refuses = True
            self.machine.scheduler.after(random.uniform(4, 10), stream.heal)
        for key in self.applications.keys:
            if key.bucket == bucket:
                self.applications.write(key, deletes=random.random() < 0.6)
        self.machine.sleep(random.choice((0.1, 4, 4)))
        how = {"overwrites": random.random() < 0.6}
        if source[0] == "--at" and random.random() < 0.5:
            source, how = (*source, "--until", iso(self.now_s)), {"until": window_at(self.now_s)}
        if random.random() < 0.15:  # the damage is noticed after its tombstones were collected
            self._work(10)
            self.night()
        self.applications.busy = [key for key in self.applications.keys if key.bucket == bucket]
        self.machine.sleep(random.uniform(0, 2))
        self.oracle.undelete(bucket, source, window, **how, **self._interruption())

    def revocation(self):
        """Bring back deleted keys beside sets that have lost a member on purpose, and look partly brought back."""
        self._work()
        source, window = self._source(is_recent=True, is_for_later=True)
        self._hold()
        for key in self.applications.keys:
            if key.bucket == "carts" and key.type.endswith("set"):
                self.applications.revoke(key)
        self.applications.finish_writes()
        self.oracle.undelete("carts", source, window, **self._interruption())

    def raced_undo(self):
        """Bring back deleted keys, each of which an application writes between the command's read and its write."""
        applications, send, bucket = self.applications, GuardedCommit.send, self.random.choice(("default", "carts"))

        async def send_second(commit):
            found = parse_identity(commit._ref.identity)
            if (key := Key(bucket, found.type_tag, found.key.decode())) in unraced:
                unraced.remove(key)
                for stream in self.site.nats.streams.values():
                    stream.refuses = True
                    self.machine.scheduler.after(1, stream.heal)
                with self.machine.inside(Process()):
                    applications.write(key)
                await asyncio.sleep(0.01)
            return await send(commit)

        self._work()
        self._work()
        source, window = self._source(is_recent=True, is_for_later=True)
        self._hold()
        unraced = [key for key in applications.keys if key.bucket == bucket]
        for key in unraced:
            applications.write(key, deletes=True)
        applications.finish_writes()
        with replaced(GuardedCommit, "send", send_second):
            self.oracle.undelete(bucket, source, window, **self._interruption())

    def needless_restore(self):
        """Restore into a cluster that has lost nothing: only a key that the command lists may change."""
        began_s, done = self.now_s, self.oracle.run("restore", "--name", "latest", "--restart")
        self.oracle.settle()
        lines = [line for line in done.output["stderr"].splitlines() if MAY_BE_COPY not in line]
        for key in [key for key in self.oracle.model.histories if any(f"uncertain: {key!r}:" in one for one in lines)]:
            self.oracle.model.amend(key, began_s, self.now_s, anything)
        self.oracle.check("restore into an intact cluster")

    def dropped_bucket(self):
        source, window = self._source(is_recent=True, is_for_later=True)
        self._hold()
        before = self.oracle.backups[-1]
        self.machine.wait(self.applications.clients["eu"].drop_bucket("orders"))
        lost_s = self.now_s
        self.machine.sleep(5)
        self._resume()
        if (done := self.oracle.run("restore", "--bucket", "orders", *source)).code:
            name, window = next(one for one in reversed(self.oracle.backups) if one.window[1] < lost_s)
            if (done := self.oracle.run("restore", "--bucket", "orders", "--name", name)).code:  # made during the drop
                done, window = self.oracle.must("restore", "--bucket", "orders", "--name", before.name), before.window
        self.oracle.recovered("restore of a dropped bucket", done, lost_s, lambda _: window, ["orders"])
        self.oracle.must("create")

    def moved_bucket(self):
        """Move a bucket to the last data center and back, with a backup during each move."""
        client, everywhere = self.applications.clients["eu"], self.site.plan.datacenters
        self.applications.busy = [key for key in self.applications.keys if key.bucket == "orders"]
        for holders in (everywhere[-1:], everywhere):
            self.machine.wait(client.alter_bucket("orders", datacenters=[*holders]))
            self.machine.sleep(self.random.uniform(0, 4))
            self.moments.append(self.now_s)
            self.oracle.run("create")
            self.machine.until(lambda: self.machine.wait(client.describe_bucket("orders")).pending, every_s=2)
            self.oracle.export("orders", *self._source())
        self._work()
        self.oracle.must("create")

    def rehearsal(self):
        """Rebuild the cluster on spare machines, with the same name and destination, from a backup or from disks."""
        oracle, is_clone = self.oracle, self.random.random() < 0.3
        spare = self._started(SPARE, awaits_restore=not is_clone, disks=self.site if is_clone else None)
        if not is_clone:
            oracle.must("restore", "--name", oracle.backups[-1].name, site=spare)
        follows = self.is_archived and self.random.random() < 0.4
        if follows:
            self.machine.cancel(self.archiver.task)
            other = oracle.run("follow", site=spare, is_service=True)
        self.machine.run("put", "smoke-test", "1", "--bucket", "sessions", "--config", spare.file)
        oracle.prune("create", *self.random.choice(((), ("--keep", 1))), days=365, site=spare)
        if follows:
            self.machine.sleep(15)
            self.machine.cancel(other.task)
        spare.destroy()
        self._keep_archiver()
        self._work()

    def disaster(self):
        """Lose all nodes, perhaps one after another, and rebuild the cluster."""
        self._catch_up()
        deaths_s = []
        if len(self.site.nodes) > 1 and self.random.random() < 0.5:
            deaths_s.append(self.now_s)
            self.site.retire(self.random.choice([*self.site.nodes.values()]))
            self._work(self.random.choice((1, 10)))
        elif self.archiver and self.random.random() < 0.4:  # the last writes are only in a backup
            self.machine.cancel(self.archiver.task)
            self._work(self.random.choice((0, 10, 10)))
            self.oracle.must("create", *self.random.choice(((), ("--dc", "eu"), ("--dc", "eu"))))
        self._lose_cluster(deaths_s)

    def undelete_before_restore(self):
        """Lose the cluster, and reach for `undelete` first. The restore then meets copies of its own keys."""
        oracle = self.oracle
        self._hold()
        oracle.settle()
        oracle.must("create")
        lost_s, backup = self.now_s, oracle.backups[-1]
        self.site.destroy()
        oracle.site = self._started(REAL)
        for bucket in self.random.sample(("carts", "invoices", "default"), 2):
            oracle.run("undelete", "--name", backup.name, "--bucket", bucket, "--yes")
        self._resume()
        self.machine.sleep(self.random.uniform(0, 2))
        done = oracle.must("restore", "--name", backup.name)
        done.output["stderr"] = done.output["stderr"].replace(MAY_BE_COPY, "copied")  # only here it excuses a key
        oracle.recovered("undelete, then restore", done, lost_s, lambda _: backup.window)
        oracle.must("create")

    def _lose_cluster(self, deaths_s):
        self.site.destroy()
        self._rebuild(BUCKETS, deaths_s, lambda awaits: setattr(self.oracle, "site", self._started(REAL, awaits)))

    def lost_datacenter(self):
        """Lose the disks of `eu`, with or without its NATS, and restore what only it had, perhaps a backlog."""
        site, is_alone = self.site, self.shape.datacenters == 1
        self._catch_up()
        self._hold()
        self.oracle.settle()
        has_backlog = self.is_archived and not is_alone and self.random.random() < 0.4
        if has_backlog:
            site.nats.cut("us", "eu", is_cut=True)
            self.applications.write(next(key for key in self.applications.keys if key.bucket == "locks"))  # of `eu`
            self._work()
            self._hold()
            self.machine.sleep(ARCHIVED_S + 1)
        first = site.nodes_in("eu")[0]
        put_back, life = first.disk.snapshot(), first.core.topology.life
        for node in site.nodes_in("eu"):
            site.retire(node)

        def start(awaits):
            if has_backlog or (awaits and not is_alone):
                site.retire_datacenter("eu")
            if has_backlog:
                site.nats.heal()
            site.nats._awaits_restore = awaits
            for node in site.nodes_in("eu"):
                site.reinstall(node)
            if self.random.random() < 0.5:
                self._accept_losses()

        lost_s, backup = self.now_s, self.oracle.backups[-1]
        self._rebuild(BUCKETS if is_alone else ["invoices"], [], start)
        if has_backlog:
            self._restore_backlog(lost_s, backup)
        elif self.shape.nodes > 1 and first.core.topology.life.id == life.id:
            self._return_old_disk(first, put_back)

    def _return_old_disk(self, node, put_back):
        """Start a node on its lost disk, in a data center that has kept its NATS, and has been restored."""
        self._hold()
        self.oracle.settle()
        self.site.shut_down(node)
        put_back()
        self.site.start(node)
        self.oracle.settle()
        self.oracle.check("return of an old disk")
        self.oracle.must("create")

    def _restore_backlog(self, lost_s, backup):
        """Restore the shared buckets, which were filled by the survivor, and have been backed up since."""
        shared = [name for name in BUCKETS if name != "invoices"]
        words = "restore", "--at", "latest", *(f"--bucket={name}" for name in shared)
        if (done := self.oracle.run(*words)).code:
            done = self.oracle.must(*words, "--name", backup.name)
        self.oracle.recovered("restore of a backlog", done, lost_s, lambda _: (lost_s, lost_s), shared)
        self.oracle.must("create")

    def snapshots_before_a_drop(self):
        self.snapshots(restores=True, drops=True)

    def _recreate(self, bucket):
        self._hold()
        self.oracle.settle()
        client = self.applications.clients["eu"]
        for change in (client.drop_bucket, client.create_bucket):
            self.machine.wait(change(bucket))
            self.machine.sleep(8)
        for key in [key for key in self.oracle.model.histories if key.bucket == bucket]:
            self.oracle.model.reset(key, self.now_s, [{}])
        self.oracle.settle()
        self.oracle.must("create")

    def snapshots(self, restores=False, drops=False):
        """Put back the disk of one node, or those of all, whose data centers took their snapshots hours apart."""
        site, put_back, windows = self.site, [], {}
        is_all = restores or len(site.nodes) == 1 or self.random.random() < 0.6
        with_nats, goes_forward = (is_all and self.random.random() < 0.5 for _ in range(2))
        goes_forward |= restores
        nodes = [*site.nodes.values()][0 if is_all else -1 :]
        for name in self.random.sample(site.plan.datacenters, self.shape.datacenters):
            self.oracle.settle()
            disks = [node.disk.snapshot() for node in site.nodes_in(name) if node in nodes]
            put_back += [site.snapshot_datacenter(name)] if with_nats else disks
            windows[name] = self.oracle.settled_s, self.now_s
            self.random.choice((self.night, self._work))()
        if drops:
            self._recreate("orders")
        if goes_forward:
            self._catch_up()
        self._hold()
        self.oracle.settle()
        if goes_forward and not self.is_archived:
            self.oracle.must("create")
        self.machine.sleep(ARCHIVED_S * goes_forward)
        lost_s, backup = self.now_s, self.oracle.backups[-1]
        logged = len(self.archiver.output["stderr"]) if self.archiver else 0
        for node in nodes:
            site.stop(node, 0)
        for one in put_back:
            one()
        for node in nodes:
            site.start(node)
        self._accept_losses()
        if not goes_forward and 0 < max(windows.values())[1] - min(windows.values())[1] < 60:
            self.machine.sleep(2 * site.config.geo.compare_interval_s)  # no witness may tell them apart
        done = self._roll_forward(backup) if goes_forward else None

        def window_of(key):
            if done or not is_all:
                return lost_s, lost_s
            return windows["eu"] if key.bucket == "invoices" else max(windows.values())

        self.oracle.recovered("snapshots, then restore" if done else "snapshots", done, lost_s, window_of)
        if done and self.archiver and "paused" in self.archiver.output["stderr"][logged:]:
            assert "backup create" in done.output["stderr"], "the archiver has paused, and the restore does not say so"
        self.oracle.must("create")

    def separate_networks(self):
        """Play a scene with a restore, whose operator reaches the nodes of one data center at a time."""
        if self.shape.datacenters == 1:
            return
        scenes = self.disaster, self.snapshots, self.dropped_bucket, self.lost_datacenter, self.needless_restore
        (scene,) = self.random.choices(scenes, weights=(5, 3, 1, 1, 1))
        self.machine.note(f"== {scene.__name__}")
        self.oracle.in_turn = InTurn(self.oracle, self.random)
        scene(**{"restores": True} if scene == self.snapshots else {})
        self.oracle.in_turn = None

    def _roll_forward(self, backup):
        """Restore over disk snapshots, perhaps after the archiver has backed them up."""
        self._resume()
        self.machine.sleep(self.random.choice((0, 8)))
        changes = ("--at", "latest") if self.is_archived else ()
        for name in ("latest", *[backup.name] * 6):
            if not (done := self.oracle.run("restore", "--name", name, *changes, "--allow-outdated")).code:
                return done
            self._accept_losses()
        raise AssertionError("every restore is refused")

    def _rebuild(self, buckets, deaths_s, start):
        """Bring back buckets that have just been lost; nodes had died before at `deaths_s`."""
        oracle, lost_s, backup = self.oracle, self.now_s, self.oracle.backups[-1]
        selected = () if buckets is BUCKETS else ("--bucket", *buckets)
        self._hold()
        start(self.random.random() < 0.6)
        self._resume()
        self.machine.sleep(self.random.uniform(0, 4))
        if self.random.random() < 0.4:  # the schedule goes on
            oracle.run("create", "--wait", 1)
            self.machine.sleep(self.random.choice((0, 8)))

        def archived(key):
            writes = oracle.model.histories[key]
            may_be_unpublished = any(one.began_s <= at_s <= one.ended_s + 1 for at_s in deaths_s for one in writes)
            return None if may_be_unpublished else (lost_s - ARCHIVED_S, lost_s)

        sources, window_of = [("--name", "latest"), ("--name", backup.name)], lambda _: backup.window
        if self.is_archived:
            consents = ((), ("--allow-incomplete",))
            sources = [("--at", "latest", *name, *more) for name in ((), sources[1]) for more in consents]
            window_of = archived
        earlier = ""
        if self.is_archived and self.random.random() < 0.2:  # the operator forgets the archive at first
            earlier = oracle.run("restore", "--name", backup.name, *selected).output["stderr"]
            sources = sources[2:]
            self.machine.sleep(self.random.uniform(0, 3))
        for source in sources:
            done = oracle.run("restore", *source, *selected, **self._interruption())
            if done.code not in (0, 2):
                self._accept_losses()
                done = oracle.run("restore", *source, *selected)
            if not done.code:
                done.output["stderr"] += earlier
                what = " ".join(["restore", *source]).replace(backup.name, "NAME")
                oracle.recovered(what, done, lost_s, window_of, buckets)
                oracle.must("create")
                return
        raise AssertionError("every restore is refused")

    def _started(self, place, awaits_restore=False, disks=None):
        plan = Plan(self.random.getrandbits(32), 0, self.shape, Weather(), (), ())
        site = Site(self.sites, place, plan, awaits_restore)
        if disks:
            site.copy_disks_of(disks)
        site.begin([site.operator])
        self.machine.until(lambda: site.unsettled(-math.inf))
        return site

    def _accept_losses(self):
        def obstacle():
            for name in self.site.plan.datacenters:
                if any(node.core and node.core.parts.enrollment.lost.shards for node in self.site.nodes_in(name)):
                    self.machine.run("accept-loss", "--yes", "--wait", 1, "--dc", name, "--config", self.site.file)
            return self.site.unsettled(self.now_s - 1)

        self.machine.sleep(5)
        self.machine.until(obstacle, every_s=3)

    def _source(self, is_recent=False, is_for_later=False):
        """Return the options that name some past data, and its window. An archiver may change what `latest` is."""
        if self.is_archived and self.random.random() < 0.75:
            at_s = self.moments[-1] if is_recent or self.random.random() < 0.5 else self.random.choice(self.moments)
            return ("--at", iso(at_s)), window_at(at_s)
        name, window = self.oracle.backups[-1]
        return ("--name", name if is_for_later and self.is_archived else "latest"), window

    def _interruption(self):
        return {"interrupt_at_s": self.now_s + self.random.uniform(0, 1)} if self.random.random() < 0.2 else {}

    def _keep_archiver(self):
        """Restart the archiver if it has ended, as a service manager does."""
        if self.archiver and self.archiver.task.done() and not self.archiver.task.cancelled():
            with contextlib.suppress(CrdtkvError):
                self.archiver.task.result()
        if self.is_archived and (not self.archiver or self.archiver.task.done()):
            self.archiver = self.oracle.run("follow", is_service=True)

    def _catch_up(self):
        """Wait until the archive can recover the present: a healthy cluster must get there by itself."""

        for pause_s in (0, 0, 0, 60, 0, 0, HOUR_S, *[0] * 8):
            if not self.is_archived or self.oracle.can_recover(self.now_s - ARCHIVED_S):
                return
            self._keep_archiver()
            self._skip(pause_s)
            self._work()
        violated("progress", "the archive lags behind a healthy cluster")

    def _work(self, seconds=3.5):
        """Let the applications use most keys, and then some of them."""
        for key in self.applications.keys:
            if self.random.random() < 0.7:
                self.applications.write(key)
        self._resume()
        self.machine.sleep(seconds)
        self.moments.append(self.now_s)

    def _resume(self):
        self.applications.busy = self.random.sample(self.applications.keys, 6)

    def _hold(self):
        self.applications.busy = []
        self.applications.finish_writes()

    def _skip(self, seconds):
        """Let time pass at once, and on past the full hour if that is near."""
        into_hour_s = (self.now_s + seconds + 600) % HOUR_S
        if seconds := seconds + max(0, 660 - into_hour_s):
            self._hold()
            self.machine.sleep(0.3)
            self.machine.scheduler.skip(seconds)
            self.machine.sleep(0.1)
