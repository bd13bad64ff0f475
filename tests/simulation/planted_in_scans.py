"""Planted bugs of scans, and of a session's token (`planted_bugs`)."""

from typing import Any

from crdtkv.causality.seen import Seen
from crdtkv.client.core.scanning import PartitionScan
from crdtkv.node.read import pages
from crdtkv.node.read import replica_reads as serving
from crdtkv.node.read.pages import Page, ScanCall
from crdtkv.node.read.paging import PageCall
from crdtkv.node.replica.key_index import KeyIndex

from .planting import Bug, replaced, together
from .traits import needs


@needs("scan", "one partition", "no data loss", "many calls")
def scan_that_skips_the_row_at_the_end_of_a_page() -> Any:
    """A full page says that it goes one row further than it does."""
    right = pages.read_page

    def wrong(store: Any, partitions: int, partition: int, prefix: Any, after: bytes, limit: int) -> Page:
        page, end = right(store, partitions, partition, prefix, after, limit)
        if end is None:
            return page, end
        following, _ = right(store, partitions, partition, prefix, end, 1)
        return page, following[0][0] if following else end

    return together(replaced(pages, "read_page", wrong), replaced(serving, "read_page", wrong))


def scan_page_as_long_as_the_longest() -> Any:
    """A page of several replicas ends where the longest of theirs does: the others have not returned all of it.

    450 runs did not show it: `tests/unit/node/test_scanning.py` does. It is not in `BUGS_OF_SCANS`.
    """
    right = pages.ScanCall.merged

    def wrong(call: Any, answers: list[Page]) -> Any:
        ends = [end for _, end in answers]
        end = None if None in ends else max(end for end in ends if end is not None)
        return right(call, [(page, end) for page, _ in answers])

    return replaced(pages.ScanCall, "merged", wrong)


def scan_of_one_replica() -> Any:
    """A scan asks one replica at all levels."""
    start = ScanCall.start

    def wrong(self: ScanCall, page: Any, shard: int, required: int, deadline_s: float) -> None:
        start(self, page, shard, 1, deadline_s)

    return replaced(ScanCall, "start", wrong)


def pages_that_do_not_repair() -> Any:
    """A page of a scan or a range shows a row that only one replica of its quorum holds, and leaves it so."""
    return replaced(PageCall, "_differing", lambda self, answers, rows: [])


def index_that_keeps_the_end_of_a_rewritten_key() -> Any:
    """A key that is written again after its deletion or expiry would still be skipped by ranges."""
    set_end = KeyIndex.set_end

    def wrong(self: KeyIndex, storage_key: bytes, end: int | None) -> None:
        if end is not None:
            set_end(self, storage_key, end)

    return replaced(KeyIndex, "set_end", wrong)


@needs("scan", "data centers", "no data loss", "many calls")
def scan_that_compares_no_page_with_its_session() -> Any:
    """A session does not read separately what it has seen of a page's keys and the page lacks."""
    return replaced(PartitionScan, "_known_in_page", lambda self, end: [])


@needs("move")
def session_token_that_drops_a_key() -> Any:
    """A session's token leaves out the key that was seen last."""
    to_token = Seen.to_token

    def wrong(self: Seen) -> str:
        fewer = Seen()
        fewer.newest = self.newest
        fewer.contexts = dict(list(self.contexts.items())[:-1])
        return to_token(fewer)

    return replaced(Seen, "to_token", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_SCANS: dict[Bug, int] = {
    scan_that_skips_the_row_at_the_end_of_a_page: 150,
    scan_of_one_replica: 150,
    pages_that_do_not_repair: 20,
    index_that_keeps_the_end_of_a_rewritten_key: 20,
    scan_that_compares_no_page_with_its_session: 150,
    session_token_that_drops_a_key: 150,
}
#: The class of runs in which they are searched.
CLASSES_OF_SCANS: dict[Bug, str] = {
    session_token_that_drops_a_key: "islands",
    scan_of_one_replica: "partitions",
    pages_that_do_not_repair: "partitions",
}
