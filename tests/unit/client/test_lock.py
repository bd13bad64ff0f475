"""A lock whose answers arrive late, on a register in memory and a clock that the test moves."""

import asyncio
from types import SimpleNamespace

import pytest

from crdtkv import LockLost
from crdtkv.client import lock as locks


class SlowRegister:
    """Applies a write at once, and answers after the next of some delays; meanwhile a `rival` may take the key."""

    def __init__(self, delays_s, rival=None):
        self.delays_s, self.rival = list(delays_s), rival
        self.now_s, self.value, self.revision, self.ends_s = 0.0, None, 0, 0.0

    def expected(self, entry):
        return [entry.revision]

    async def put(self, value, expected, ttl_s, keep_ttl, timeout):
        applied = expected == ([self.revision] if self.now_s < self.ends_s else [])
        if applied:
            self.value, self.revision, self.ends_s = value, self.revision + 1, self.now_s + ttl_s
        readable = [self.value] if self.now_s < self.ends_s else []
        entry = SimpleNamespace(value=self.value, readable=readable, revision=self.revision)
        self.now_s += self.delays_s.pop(0) if self.delays_s else 0
        if self.rival and self.now_s >= self.ends_s:
            self.value, self.revision, self.ends_s = self.rival, self.revision + 1, self.now_s + 3600
        return SimpleNamespace(applied=applied, entry=entry, revision=entry.revision if applied else 0)


def lock_on(register, monkeypatch, wait):
    monkeypatch.setattr(locks, "ConditionalValue", lambda *_: register)
    monkeypatch.setattr(locks, "time", SimpleNamespace(monotonic=lambda: register.now_s))
    return locks.Lock(None, 1, wait, None)


def test_a_lease_that_passed_to_another_holder_before_its_answer_is_not_acquired(monkeypatch):
    lock = lock_on(SlowRegister([2], rival="other"), monkeypatch, wait=0)
    assert not asyncio.run(lock.acquire())
    assert lock.token is None


@pytest.mark.parametrize("wait", [0, None])
def test_a_lease_that_ended_before_its_answer_is_taken_again(monkeypatch, wait):
    lock = lock_on(SlowRegister([2]), monkeypatch, wait)
    assert asyncio.run(lock.acquire())
    assert (lock.is_held, lock.token) == (True, 2)


def test_a_lease_that_is_shorter_than_every_write_is_an_error(monkeypatch):
    lock = lock_on(SlowRegister(100 * [2]), monkeypatch, wait=None)
    with pytest.raises(LockLost, match="longer ttl"):
        asyncio.run(lock.acquire())
