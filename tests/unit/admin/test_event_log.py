"""The events that the dashboard lists."""

from crdtkv.admin.event_log import CONFLICTS_MAX, EVENTS_MAX, RECENT_MAX, RECENT_MS, EventLog, RecentEvents
from crdtkv.node.kernel.effects import OperatorEvent

from .snapshots import snapshot


def logged(*snapshots):
    """Return the events of these snapshots, the earliest first."""
    log = EventLog()
    for one in snapshots:
        log.observe(one)
    return log.latest()[::-1]


def texts(events):
    return [event["text"] for event in events if event["kind"] != "node_started"]


def reporting(kind, *times_ms, **fields):
    recent = RecentEvents()
    for at_ms in times_ms:
        recent.add(OperatorEvent(kind, fields), at_ms)
    return {"events": recent.until(max(times_ms))}


def test_reports_of_several_nodes_in_several_surveys_are_one_event():
    one, other = (reporting("node_down", at_ms, node="eu-3") for at_ms in (1000, 1200))
    events = logged(snapshot(2, eu_1=one, eu_2={}), *[snapshot(at_s, eu_1=one, eu_2=other) for at_s in (3, 4)])
    [down] = [event for event in events if event["kind"] == "node_down"]
    assert (down["at_ms"], down["severity"], down["text"], down["nodes"]) == (
        1000,
        "critical",
        "eu-3 is down",
        ["eu-1", "eu-2"],
    )


def test_a_node_that_reports_the_same_twice_has_two_events():
    assert texts(logged(snapshot(2, eu_1=reporting("node_up", 1000, 1100, node="eu-3")))) == ["eu-3 is up"] * 2


def test_an_event_of_another_version_is_shown_with_its_fields():
    assert texts(logged(snapshot(2, eu_1=reporting("moon_rose", 1, over=["a", "{b}"])))) == [
        "Moon rose in eu: over a, {b}"
    ]


def test_a_status_has_few_recent_events_and_none_that_names_a_key():
    assert reporting("conflict", 1, key="private")["events"] == []
    assert len(reporting("node_up", *range(1, 100), node="eu-3")["events"]) == RECENT_MAX
    assert len(reporting("node_up", 1, RECENT_MS + 2, node="eu-3")["events"]) == 1


def test_a_restart_during_an_outage_is_logged_at_its_time():
    events = logged(
        *[snapshot(at_s, eu_1={"uptime_s": up_s} if up_s else None) for at_s, up_s in ((100, 90), (110, 0), (120, 4))]
    )
    assert [(event["at_ms"] // 1000, event["kind"]) for event in events] == [
        (10, "node_started"), (110, "problem_found"), (116, "node_started"), (120, "problem_cleared"),
    ]  # fmt: skip


def test_a_problem_is_one_event_while_its_figures_change():
    lags = [snapshot(at_s, eu_1={"lag": {"us": {"age_s": age_s}}}) for at_s, age_s in ((1, 70), (2, 1080), (3, 0))]
    assert [event["kind"] for event in logged(*lags)] == ["node_started", "problem_found", "problem_cleared"]


def test_a_warning_that_flaps_is_one_problem_unless_it_stays_away():
    def waiting(at_s, count):
        return snapshot(at_s, eu_1={"uptime_s": at_s, "tombstones": {"waiting_for": {"us": count} if count else {}}})

    events = logged(*[waiting(at_s, at_s % 2 * at_s) for at_s in range(1, 21)], waiting(700, 1))
    assert [(event["at_ms"] // 1000, event["kind"]) for event in events[1:]] == [
        (1, "problem_found"), (20, "problem_cleared"), (700, "problem_found"),
    ]  # fmt: skip


def test_a_backup_is_one_event():
    done = {"backup": {"last_success_s": 5.0}}
    assert texts(logged(snapshot(1, eu_1={}, us_1={}), *[snapshot(at_s, eu_1=done, us_1=done) for at_s in (6, 7)])) == [
        "A backup succeeded"
    ]


def test_changes_of_buckets_are_events():
    def having(at_s, **buckets):
        return snapshot(at_s, eu_1={"buckets": {name: {"options": {}, **one} for name, one in buckets.items()}})

    events = logged(
        having(1, a={}),
        having(2, a={"version": 1}, b={}),
        having(3, a={"options": None}, b={"generation": 1}),
        having(4, b={"generation": 1}),
    )
    assert [text.removeprefix("Bucket ") for text in texts(events)] == [
        "b was created", "a was altered", "a was dropped", "b was dropped", "b was created",
    ]  # fmt: skip


def test_the_log_is_bounded_and_conflicts_push_out_nothing_else():
    def with_conflicts(first):
        return {"conflicts": {"latest": [{"key": "k", "found_ms": first + number} for number in range(50)]}}

    events = logged(*[snapshot(0, eu_1=with_conflicts(first)) for first in range(1, 600, 50)])
    assert [event["kind"] for event in events] == ["node_started", *["conflict"] * CONFLICTS_MAX]
    flapping = [snapshot(at_s, eu_1={} if at_s % 2 else None) for at_s in range(EVENTS_MAX + 20)]
    assert len(logged(*flapping)) == EVENTS_MAX


def test_a_problem_does_not_clear_because_its_cause_changes_or_its_node_falls_silent():
    def cut_off(at_s, cause, **silent):
        one = {"remote_bus_problems": {"us": cause} if cause else {}}
        return snapshot(at_s, **{"eu_1": one, "eu_2": one, "eu_3": {"disk_space": False}, **silent})

    events = logged(
        cut_off(1, "timeout"), cut_off(2, "refused"), cut_off(3, "refused", eu_2=None, eu_3=None), cut_off(4, "")
    )
    problems = [
        (event["at_ms"] // 1000, event["kind"], event["text"][:16]) for event in events if "problem" in event["kind"]
    ]
    assert problems == [
        (1, "problem_found", "eu-1, eu-2 canno"),
        (1, "problem_found", "the disk of eu-3"),
        (3, "problem_found", "eu-2 of eu is do"),
        (3, "problem_found", "eu-3 of eu is do"),
        (4, "problem_cleared", "eu-1, eu-2 canno"),
        (4, "problem_cleared", "eu-2 of eu is do"),
        (4, "problem_cleared", "eu-3 of eu is do"),
    ]
