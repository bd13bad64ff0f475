"""The list of messages in `docs/wire.md` is generated from the table: `UPDATE_DOCS=1` rewrites it."""

import os
import re
from pathlib import Path

from crdtkv.wire.table import FROM_CLIENT, LOCAL, REMOTE, TABLE, TO_CLIENT

PAGE = Path(__file__).parents[3] / "docs" / "wire.md"
ROUTES = {FROM_CLIENT: "from clients", TO_CLIENT: "to clients", LOCAL: "local", REMOTE: "remote"}


def listing():
    lines = ["| Protocol | Route | Messages, with their numbers |", "|---|---|---|"]
    for protocol, rows in TABLE.items():
        for position, route in enumerate(dict.fromkeys(row.route for row in rows)):
            names = ", ".join(f"`{row.kind.__name__}` {row.number}" for row in rows if row.route == route)
            way = ", ".join(text for flag, text in ROUTES.items() if route & flag)
            lines.append(f"| {'' if position else protocol} | {way} | {names} |")
    return "\n".join(lines) + "\n"


def test_the_page_lists_the_table():
    wanted = re.sub(r"\| Protocol \|.*\n(\|.*\n)+", lambda _: listing(), PAGE.read_text(), count=1)
    if os.environ.get("UPDATE_DOCS"):
        PAGE.write_text(wanted)
    assert listing() in PAGE.read_text()
