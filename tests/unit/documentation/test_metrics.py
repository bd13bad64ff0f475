"""Every counter is exported, and the page for operators names exactly the exported ones."""

import re
from pathlib import Path

from crdtkv.admin.metrics import BUCKET_COUNTERS, COUNTERS

REPOSITORY = Path(__file__).parents[3]
PAGE = REPOSITORY / "docs" / "reference" / "metrics.md"
COUNTED = re.compile(r'\.count\(\s*"([a-z_]+)"(?: if .*? else "([a-z_]+)")?')


def counted() -> set[str]:
    """Return the names that the product counts under."""
    package = REPOSITORY / "crdtkv"
    tools = {"sim", "backup", "transfer"}
    product = [path for path in package.rglob("*.py") if not tools & set(path.relative_to(package).parts)]
    return {name for path in product for names in COUNTED.findall(path.read_text()) for name in names if name}


def test_every_counter_is_exported() -> None:
    assert counted() == set(COUNTERS)


def test_the_page_names_exactly_the_exported_counters() -> None:
    labeled = {"conflicts", *(f"bucket_{name}" for name in BUCKET_COUNTERS)}
    assert set(re.findall(r"`crdtkv_([a-z_]+)_total`", PAGE.read_text())) == {*COUNTERS, *labeled}
