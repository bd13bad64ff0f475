"""Findings about collections that are close to the size limit of an entry."""

from collections.abc import Iterator

from crdtkv.admin.node_status import Answers
from crdtkv.wire.big_keys import big_name_in


def nearly_full(nodes: Answers) -> Iterator[str]:
    """Yield one line for each collection, however many of its keys and replicas are reported."""
    percents: dict[tuple[str, str], int] = {}
    for _, _, node in nodes:
        for row in node.full_collections.keys:
            big = "big_set" if row.type == "gset" else f"big_{row.type}"
            if name := big_name_in(row.key):
                found = f"a key of {big} {name} in bucket {row.bucket}", "raise limits.entry_kib"
            else:
                found = f"{row.type} {row.key} in bucket {row.bucket}", f"move it to a {big}"
            percents[found] = max(percents.get(found, 0), row.percent)
    for (what, remedy), percent in sorted(percents.items()):
        yield f"{what} is at {percent} % of its size limit: shrink it, or {remedy}"
