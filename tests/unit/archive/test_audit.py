"""The search for lost segments reaches those since the last backup soon, however long the archive is."""

from collections import Counter

from crdtkv.archive.audit import Audit
from crdtkv.archive.ledger import Ledger, Series


def test_the_last_day_is_checked_every_eight_minutes_and_an_older_hour_each_minute():
    fields = {"run": "0", "format": 2, "segments": 1, "replicated_ms": {}, "began_ms": 0, "first_ms": 0}
    ledger, audit = Ledger(cluster="shop", series=[Series(number=n, last_ms=n, **fields) for n in range(240)]), Audit()
    checked = Counter(one.number for now_s in range(0, 16 * 60, 2) if (one := audit.next_series(ledger, 216, now_s)))
    assert checked == dict.fromkeys(range(216, 240), 2) | dict.fromkeys(range(200, 216), 1)
