"""`reverted` on random histories, against a model that knows what each write has named."""

import functools
from random import Random
from types import SimpleNamespace

import pytest

from crdtkv.backup.undo_content import content_at
from crdtkv.backup.undo_index import temporary_index
from crdtkv.backup.undo_rules import reverted
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.transfer import cluster_time

from .test_undo_rules import EU, US, after

MEMBERS = [b"\x01", b"\x02", b"\x03"]
#: When the writes before, in and after the window begin; its end; and the time of the undo.
PHASES_S, END_S, NOW_S = (10, 30, 50), 45, 100
EXPIRY = "expiry"
#: The writes of the types without members. Their value counts as the first member.
SINGLE = {
    "register": [["put", b"\x01"], ["put", b"\x02"]],
    "lww": [["put", b"\x01"], ["put", b"\x02"]],
    "counter": [["increment", 1], ["increment", -1]],
    "maxreg": [["set", 1], ["set", 2]],
    "flag": [["enable"], ["disable"]],
}


def write_of(kind, random):
    """Return an operation with its arguments, a time to live, and what it names."""
    member, other = random.sample(MEMBERS, 2)
    chance, ttl_s = random.random(), random.choice((0, 0, 0, 15, 40, 900))
    if kind in SINGLE:
        return random.choice([["delete"], ["set_expiry"], *SINGLE[kind] * 2]), ttl_s, {*MEMBERS, EXPIRY}
    if chance < 0.08:
        return ["delete"], 0, {*MEMBERS, EXPIRY}
    if chance < 0.3:
        return ["set_expiry"], random.choice((0, 15, 40, 300, 5000)), {EXPIRY}
    value = bytes([random.randrange(3)])
    if kind == "map":
        put, delete = ["register", member, "put", value], ["", other, "delete"]
        steps, named = random.choice((([put], {member}), ([delete], {other}), ([delete, put], {member, other})))
        return ["update", [], "batch", *steps], ttl_s, named
    if chance < 0.55:
        return ["remove", member], 0, {member}
    return ["set", member, value[0]] if kind == "board" else ["add", member], ttl_s, {member}


def history_of(kind, seed):
    """Return for each phase its entries, what its writes have named, and the writes."""
    random, entry, phases = Random(f"{kind} {seed}"), Entry.empty(kind), []
    for began_s in PHASES_S:
        entries, named, writes = [entry], set(), []
        for at_s in range(began_s, began_s + 3 * random.randint(0, 4), 3):
            operation, ttl_s, names = write_of(kind, random)
            entry = after(entry, random.choice((EU, US)), at_s, *operation, ttl_s=ttl_s)
            entries.append(entry)
            named |= names
            writes.append((at_s, *operation, ttl_s))
        phases.append((entries, named, writes))
    return phases


def values_in(content):
    return {
        place.member or (place.path[1] if place.path else MEMBERS[0]): part.value
        for place, part in content.parts.items()
    }


def check(phases, history):
    (before, _, _), (within, damaged, _), (later, changed, _) = phases
    good, now = content_at(before[-1], NOW_S), content_at(later[-1], NOW_S)
    verdict = reverted(history, END_S, now, later[-1].context, NOW_S, False) if history else None
    if verdict and (verdict.kept or verdict.doubt):
        return False
    wanted = verdict.wanted if verdict else now
    found, shown = values_in(wanted), functools.partial(str, [writes for _, _, writes in phases])
    for member in MEMBERS:
        if member in changed or not damaged & {member, EXPIRY}:
            allowed = [now]
        else:  # a later expiry may have ended it, or have kept it alive
            is_harmless = (
                len({values_in(content_at(one[-1], END_S)).get(member, "absent") for one in (before, within)}) == 1
            )
            allowed = [good, now] if EXPIRY in changed and is_harmless else [good]
        assert found.get(member, "absent") in [values_in(one).get(member, "absent") for one in allowed], shown()
    if wanted.parts and EXPIRY not in changed:
        is_new = not content_at(before[-1], END_S).parts or any(not content_at(one, 0).parts for one in later)
        was, became = content_at(before[-1], 0).cutoff, content_at(within[-1], 0).cutoff
        assert wanted.cutoff == was or (is_new and wanted.cutoff != became) or wanted.cutoff is None is now.cutoff, (
            shown()
        )
    elif wanted.parts and now.parts:
        assert wanted.cutoff == now.cutoff, shown()
    return True


@pytest.mark.parametrize("kind", ["set", "rwset", "board", "map", *SINGLE])
def test_a_key_that_is_not_listed_has_lost_its_damage_and_kept_its_later_changes(kind):
    histories = {identity_of("default", kind, str(seed)): history_of(kind, seed) for seed in range(1000)}
    with temporary_index() as index, cluster_time.following(SimpleNamespace(now_s=lambda: NOW_S)):
        for position in range(4):
            index.add(position, [(key, phases[position // 2][0][-1]) for key, phases in sorted(histories.items())])
        index.add_later((key, one.to_bytes()) for key, phases in histories.items() for one in phases[2][0][1:])
        changed = {identity_of(*key): history for key, history in index.changed()}
    checked = [check(phases, changed.get(key)) for key, phases in histories.items()]
    assert sum(checked) > len(checked) / 2
