"""The time windows that safety depends on, and the inequalities between them.

A node cannot remember every operation, fence and tombstone for ever. It may forget one once nothing that needs it can
still arrive, so each retention period must outlast a limit that another component enforces. Both sides take their
values from here, and the import fails if they do not fit. A timeout that affects only progress stays with its code.

All windows are measured by monotonic clocks; the bounds on wall clocks are in `causality.hybrid_clock`. Clients and
nodes of earlier releases have these values built in, so a limit cannot rise, nor a retention period fall, while they
take part.
"""

import math
from typing import Final

#: Assumed: two monotonic clocks measure the same interval within this factor.
DRIFT: Final = 1.25
#: Assumed: an offer reaches its replica within this time, or never.
OFFER_DELAY_S: Final = 100.0
#: Assumed: any message between two nodes of a data center arrives within this time, or never.
MESSAGE_DELAY_S: Final = 300.0

#: How often a node reads the topology document of another data center.
DOCUMENT_EVERY_S: Final = 5.0
#: Assumed: a node that stays connected to another data center has read its document within this time.
DOCUMENT_READ_S: Final = 2 * DOCUMENT_EVERY_S

#: A node may begin an attempt at a plain write this long after the client sent it; a slow one gets more time.
BEGIN_WITHIN_S: Final = 1.0
BEGIN_WITHIN_MAX_S: Final = 10.0
#: No retry of a plain or conditional write begins later than this after the first attempt.
RETRY_WITHIN_S: Final = 60.0
#: A coordinator sends an offer again for this long.
OFFERED_FOR_S: Final = RETRY_WITHIN_S / 2
#: The longest time for which a node works on a request, whatever its timeout.
MAX_TIMEOUT_MS: Final = 600_000

#: Operation records and attempt fences are dropped in batches, each of this much running time.
MINUTE_S: Final = 60.0
#: How many whole minutes an operation record is kept after the one in which it was made.
KEPT_MINUTES: Final = math.ceil(2 * RETRY_WITHIN_S / MINUTE_S)
#: The same for an attempt fence or a doubt.
FENCED_MINUTES: Final = KEPT_MINUTES + 1
#: A node that may have lost operation records does not deny having seen an operation for this long.
VOUCHES_AFTER_S: Final = RETRY_WITHIN_S
#: For this long after a bucket has moved away, a retry may belong to an operation that was carried out here.
MOVED_LATELY_S: Final = 2 * RETRY_WITHIN_S
#: How long the consent of all nodes must stand before a tombstone is dropped. No grace period may be shorter.
SETTLE_MAX_S: Final = MAX_TIMEOUT_MS / 1000 + MESSAGE_DELAY_S

assert BEGIN_WITHIN_MAX_S * 2 <= RETRY_WITHIN_S, "no retry could begin after waiting out the attempt before it"
assert KEPT_MINUTES * MINUTE_S >= RETRY_WITHIN_S * DRIFT, "a retry would miss its record, and be applied twice"
assert FENCED_MINUTES * MINUTE_S >= RETRY_WITHIN_S * DRIFT, "a fenced attempt could begin after its fence is dropped"
assert FENCED_MINUTES * MINUTE_S >= (BEGIN_WITHIN_MAX_S + OFFERED_FOR_S + OFFER_DELAY_S) * DRIFT, (
    "an offer would outlive its fence, and be accepted beside the retry that replaced it"
)
assert VOUCHES_AFTER_S >= RETRY_WITHIN_S, "a node would deny an operation whose record it lost, while retries go on"
assert MOVED_LATELY_S >= RETRY_WITHIN_S * DRIFT, "a retry would follow a moved bucket, and be applied there again"
assert SETTLE_MAX_S >= MAX_TIMEOUT_MS / 1000 + MESSAGE_DELAY_S, (
    "a request could deliver a deleted value after its tombstone is dropped"
)
