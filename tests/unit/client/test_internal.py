"""Other packages reach into the client only through `client.internal`."""

import re
from pathlib import Path

PACKAGE = Path(__file__).parents[3] / "crdtkv"


def private_names(source):
    return set(re.findall(r"(?:self\.|def )(_[a-z]\w*)", source))


def test_no_other_package_uses_a_private_attribute_of_the_client():
    inside = {*PACKAGE.glob("client/*.py"), *PACKAGE.glob("sync/*.py")}
    private = private_names("".join(path.read_text() for path in inside))
    for path in {*PACKAGE.rglob("*.py")} - inside - {*PACKAGE.glob("client/**/*.py")}:
        source = path.read_text()
        assert not private.intersection(re.findall(r"\.(_\w+)", source)) - private_names(source), path
