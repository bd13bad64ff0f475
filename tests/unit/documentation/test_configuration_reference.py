"""The generated configuration reference."""

import runpy
from pathlib import Path
from types import SimpleNamespace

DOCS = Path(__file__).parents[3] / "docs"


def test_every_setting_is_listed_with_its_type_default_and_description():
    hook = runpy.run_path(str(DOCS / "hooks" / "configuration_reference.py"))
    page = SimpleNamespace(file=SimpleNamespace(src_uri=hook["PAGE"]))
    text = hook["on_page_markdown"]((DOCS / hook["PAGE"]).read_text(), page)  # fails on a setting without a docstring
    assert "### `datacenters.NAME.nodes[]`" in text
    assert "### `roles.NAME[]`" in text
    assert "| `http_port` | integer, ≥ 1, ≤ 65535 | required | Port for " in text
    assert "| `block_cache_mib` | integer, ≥ 1 | `64` | Size of " in text
