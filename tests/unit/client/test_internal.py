"""Other packages reach into the client only through `client.internal`."""

import re
from pathlib import Path

PACKAGE = Path(__file__).parents[3] / "crdtkv"
PRIVATE = re.compile(r"(?<!self)\._(scope|ref|at|plain|thread|host|routing|conditional|scan_level)\b")


def test_no_other_package_uses_a_private_attribute_of_the_client():
    users = {path.relative_to(PACKAGE).parts[0] for path in PACKAGE.rglob("*.py") if PRIVATE.search(path.read_text())}
    assert users <= {"client", "sync", "crdt"}  # a map has an `_at` of its own
