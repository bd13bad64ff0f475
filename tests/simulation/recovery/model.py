"""What applications were acknowledged, and when.

Each key has one writer, so its history is a list of versions. The *state* of a key maps its parts (members, fields, or
its one value) to their contents; its expiry is one more part. A command runs beside that writer and takes effect at
some moment, so a version is a list of the states that are possible. None stands for any state.
"""

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

VALUE, EXPIRY = "(value)", "(expiry)"
#: A key with more possible states is in doubt.
STATES_MAX = 500


@dataclass
class Version:
    """The `states` after a `change`, which maps a state to the possible next ones."""

    began_s: float
    ended_s: float
    change: Callable
    states: list

    def applied_to(self, states):
        return distinct(after for before in states for after in self.change(visible(before, self.began_s)))


class Model:
    def __init__(self):
        self.histories = defaultdict(lambda: [Version(-math.inf, -math.inf, None, [{}])])

    def begin(self, key, now_s, write):
        """Enter a write, which maps a state to the next one; return its version."""
        version = Version(now_s, math.inf, lambda state: [None if state is None else write(state)], [])
        version.states = version.applied_to(self.histories[key][-1].states)
        self.histories[key].append(version)
        return version

    def refuse(self, key, version):
        """Take back the last write of a key: it had no effect."""
        assert self.histories[key].pop() is version

    def possible(self, key, from_s, until_s):
        """Return the states with every write that had ended by one time, and with none that began after another."""
        versions = [one for one in self.histories[key] if one.began_s <= until_s]
        first = max(number for number, one in enumerate(versions) if one.ended_s <= from_s)
        states = versions[first].states
        for one in versions[first + 1 :]:  # each may be missing, whatever has become of the others
            states = distinct([*states, *one.states, *one.applied_to(states)])
        return states

    def reset(self, key, at_s, states):
        """Let the writes after a time go on from one of some states."""
        self.amend(key, at_s, at_s, lambda _: states)

    def amend(self, key, began_s, ended_s, change):
        """Enter a change that took effect at some moment of a period, before or after each write in that period."""
        history, amendment = self.histories[key], Version(began_s, ended_s, change, [])
        first = max(number for number, one in enumerate(history) if one.ended_s <= began_s)
        beside = [one for one in history[first + 1 :] if one.began_s < ended_s]
        done = amendment.applied_to(history[first].states)
        history.insert(first + 1, Version(began_s, began_s, lambda state: [state], [*history[first].states, *done]))
        for one in beside:
            done = distinct([*one.applied_to(done), *amendment.applied_to(one.states)])
            one.states = distinct([*one.states, *done])
        last = first + 2 + len(beside)
        ended_s = max(ended_s, history[last - 1].ended_s)
        history.insert(last, Version(ended_s, ended_s, lambda state: [state], done))
        for one in history[last + 1 :]:
            done = one.states = one.applied_to(done)


def anything(_state):
    return [None]


def visible(state, now_s):
    return {} if state and state.get(EXPIRY, math.inf) <= now_s else state


def distinct(states):
    found = {None if state is None else frozenset(state.items()): state for state in states}
    return [None] if None in found or len(found) > STATES_MAX else [*found.values()]


def wrong_parts(found, states):
    """Return the parts that are as in none of some states. Commands promise no atomicity across parts."""
    if None in states:
        return []
    parts = sorted({part for state in (found, *states) for part in state})
    return [part for part in parts if all(found.get(part) != state.get(part) for state in states)]


def undone(before, damaged, now):
    """Return the state after `undelete --until`: a part that changed in the window, and not since, is as before."""
    parts = {*before, *damaged, *now}
    chosen = {part: (before if now.get(part) == damaged.get(part) else now).get(part) for part in parts}
    return {part: content for part, content in chosen.items() if content is not None}
