"""Refusals, readiness, the status and the manual all follow the standing of a data center."""

from copy import copy
from pathlib import Path

import pytest

from crdtkv.admin.routes import why_not_ready
from crdtkv.errors import error_from_wire
from crdtkv.node.kernel.standing import ASKING, FILLING, JOINING, LEAVING, PROVISIONAL, REMOVED, SERVING
from crdtkv.wire.client_messages import ErrorReply, GetRequest, WatchRequest
from tests.unit.node.changing_datacenters import ask, change, hears, identity, put
from tests.unit.node.lives_world import LivesWorld
from tests.unit.node.two_datacenters import World


def begin_anew(world, seconds, is_cut):
    world.is_cut = is_cut
    world.begin_anew("us")
    world.settle(seconds)


CAUSES = {
    ASKING: lambda world: begin_anew(world, 2.5, is_cut=True),
    PROVISIONAL: lambda world: begin_anew(world, 5, is_cut=True),
    JOINING: lambda world: begin_anew(world, 5, is_cut=False),
    SERVING: lambda world: None,
    FILLING: lambda world: change(world, "us-1", "fill", "us"),
    LEAVING: lambda world: change(world, "us-1", "leave", "us"),
    REMOVED: lambda world: hears(world, "eu", "us"),
}
each_standing = pytest.mark.parametrize("standing", CAUSES, ids=lambda one: one.name)


def refusal(answer):
    if not isinstance(answer, ErrorReply):
        return ""
    error = copy(error_from_wire(answer.code, answer.fields))
    assert (error.code, error.missing, error.maybe_applied) == ("unavailable", (), False)
    return str(error)


@each_standing
def test_a_node_gives_the_reason_of_its_standing(standing):
    world = LivesWorld(is_us_added=False)
    CAUSES[standing](world)
    core = world.cores["us-1"]
    assert core.status()["datacenter_standing"] == standing.name
    assert (why_not_ready(core, was_ready=True) or "") == standing.reason
    for read in (
        (GetRequest, [identity("k")], "ONE", 4000),
        (WatchRequest, [b"default\0register\0"], b"\1", b"", 9, 0),
    ):
        assert refusal(ask(world, "us-1", *read)) == ("" if standing.reads else standing.reason)
    for level in ("LOCAL_QUORUM", "ANY"):
        assert refusal(put(world, "us-1", "k", level)) == ("" if standing.writes else standing.reason)


@each_standing
def test_the_manual_has_the_table(standing):
    reads, writes = ("Yes" if allowed else "No" for allowed in (standing.reads, standing.writes))
    page = (Path(__file__).parents[3] / "docs/resizing.md").read_text()
    assert f"| `{standing.name}` | {reads} | {writes} | {standing.reason} |" in page


def test_a_new_disk_catches_up_without_the_routine_interval():
    world = World(repair={"interval_s": 600})
    put(world, "eu-1", "k")
    world.lose_disk("eu-2")
    world.crash("eu-3")
    world.start("eu-2")
    world.settle(5)
    world.start("eu-3")
    world.settle(15)
    assert world.cores["eu-2"].health.standing == "member"
