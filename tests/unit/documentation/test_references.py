"""The generated parts of the reference pages."""

import pytest

import crdtkv
from docs.generate.pages import GENERATORS, REFERENCE, current_text


@pytest.mark.parametrize("name", GENERATORS)
def test_the_committed_page_is_current(name):
    assert (REFERENCE / name).read_text().splitlines() == current_text(name).splitlines(), "run `make docs`"


def test_verbs_of_groups_have_their_help():
    assert "## backup create\n\n```text\nUsage: crdtkv backup create " in (REFERENCE / "cli.md").read_text()


def test_every_exported_class_and_function_is_described():
    text = (REFERENCE / "client.md").read_text()
    assert not [name for name in crdtkv.__all__ if callable(getattr(crdtkv, name)) and f"### `{name}`" not in text]


def test_every_setting_is_listed_with_its_type_default_and_description():
    text = current_text("configuration.md")  # fails on a setting without a docstring
    assert "### `datacenters.NAME.nodes[]`" in text
    assert "### `roles.NAME[]`" in text
    assert "| `http_port` | integer, ≥ 1, ≤ 65535 | required | Port for " in text
    assert "| `block_cache_mib` | integer, ≥ 1 | `64` | Size of " in text
