"""Real archivers in virtual time: beside an idle cluster, and beside a standby."""

import asyncio
from dataclasses import replace

import pytest

from crdtkv.backup.backup_files import NodeBackup
from crdtkv.backup.destination import Directory
from crdtkv.errors import BusError, InvalidRequest, StorageError
from crdtkv.node.geo_replication.archive_feed import LAGGING_S

from .recovery.machine import Machine
from .recovery.oracle import iso, window_at
from .recovery.scenes import REAL, Story
from .recovery.site import Tail

pytestmark = [pytest.mark.interpreted, pytest.mark.long]


def played(scene, datacenters=1):
    story = Story(1, Machine(1))
    story.shape = replace(story.shape, datacenters=datacenters, nodes=1)
    story.is_archived, story.has_wrong_clocks, story.scene = True, False, lambda: scene(story)
    with story.sites.reachable(), story.machine.running():
        story.play(["scene"])


def test_an_idle_cluster_makes_one_new_object_a_minute_and_a_reader_need_not_wait_for_it(monkeypatch):
    put, keys, refused = Directory.put, [], []

    def noted(directory, key, content):
        if refused and "wanted" in key:
            raise StorageError("read-only")
        keys.append(key)
        put(directory, key, content)

    def export_s(story):
        at_s = story.now_s
        assert story.oracle.export("carts", ("--at", iso(at_s)), window_at(at_s)).code == 0
        return story.now_s - at_s

    def scene(story):
        story._hold()
        story.machine.sleep(20)
        before = len(keys)
        story.machine.sleep(180)
        assert len(keys) - before == 3
        assert export_s(story) < 5
        refused.append(True)
        assert 50 < export_s(story) < 65
        archived = [key for key in keys if key.startswith(("archives", "changes"))]
        assert len(archived) == len({*archived})

    monkeypatch.setattr(Directory, "put", noted)
    played(scene)


@pytest.mark.parametrize("silent", [["us"], ["eu", "us"]])
def test_a_standby_displaces_a_dead_archiver_but_not_one_that_waits_for_a_silent_datacenter(monkeypatch, silent):
    read, down = Tail.read, []

    async def slow(tail, *position):
        if tail._names.datacenter in down:
            await asyncio.sleep(15)
            raise BusError("timeout")
        return await read(tail, *position)

    def scene(story):
        standby, site = story.oracle.run("follow", is_service=True), story.sites[REAL]
        story._hold()
        down.extend(silent)
        for name in silent:
            site.stop(site.nodes[f"{name}-1"])
        story.machine.sleep(150)
        down.clear()
        for name in silent:
            site.start(site.nodes[f"{name}-1"])
        story._work(40)
        assert not story.archiver.task.done()
        story.machine.cancel(story.archiver.task)
        story.archiver = standby
        story._work(14)
        assert story.oracle.can_recover(story.now_s - 5)

    monkeypatch.setattr(Tail, "read", slow)
    played(scene, datacenters=2)


def test_stop_ends_an_idle_archiver_and_its_standby():
    def scene(story):
        standby = story.oracle.run("follow", is_service=True)
        story._hold()
        story.machine.sleep(20)
        story.oracle.must("follow", "--stop")
        for one in (story.archiver, standby):
            with pytest.raises(InvalidRequest, match="was stopped"):
                one.task.result()

    played(scene)


def test_a_standby_displaces_an_archiver_that_hangs(monkeypatch):
    def scene(story):
        standby = story.oracle.run("follow", is_service=True)
        story._hold()
        with monkeypatch.context() as patch:
            patch.setattr(Tail, "read", lambda *_: asyncio.sleep(1000))
            story.machine.sleep(3)
        story.machine.sleep(100)
        story.archiver = standby
        story._work()
        assert story.oracle.can_recover(story.now_s - 5)

    played(scene)


def test_a_delta_without_its_basis_is_refused_or_listed(monkeypatch):
    def scene(story):
        members, run = story.applications.clients["eu"].bucket("orders").set("large"), story.machine.run
        story.machine.wait(members.add(*range(100)))
        story.machine.sleep(LAGGING_S + 1)  # or the next change would go whole
        story.oracle.must("create")
        for number in range(5):
            story.machine.wait(members.remove(number))
            story.machine.sleep(2)
        export = "backup", "export", "backups/", "--at", "latest", "--bucket=orders", "--prefix=large", "--to=out"
        assert run(*export).code == 0
        with monkeypatch.context() as patch:
            patch.setattr(NodeBackup, "get", lambda *_: None)
            refused, listed = run(*export), run(*export, "--allow-incomplete")
        assert (refused.code, listed.code) == (2, 0)
        assert "has a gap in orders/set/large" in refused.output["stderr"]
        assert "stale: orders/set/large" in listed.output["stderr"]
        story.oracle.check = story.look_back = lambda *_: None  # the model does not know this key

    played(scene)
