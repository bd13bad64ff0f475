"""The pages: links lead to existing targets, the README is short, and the navigation is complete."""

import re
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).parents[3]
DOCS = REPOSITORY / "docs"
PAGES = sorted(page for page in (*REPOSITORY.glob("*.md"), *DOCS.rglob("*.md"), *(REPOSITORY / "deploy").rglob("*.md")))

CODE = re.compile(r"^```.*?^```|`[^`\n]*`", re.MULTILINE | re.DOTALL)
FENCED = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\((?!https?://)(?P<target>[^)#\s]*)(?:#(?P<anchor>[^)\s]+))?\)")
HEADING = re.compile(r"^#+ (?P<text>.+)$", re.MULTILINE)


def name_of(page: Path) -> str:
    return str(page.relative_to(REPOSITORY))


def anchors_of(page: Path) -> set[str]:
    """Return the anchors of a page's headings, as GitHub and the site make them."""
    headings = [found["text"] for found in HEADING.finditer(FENCED.sub("", page.read_text()))]
    return {re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_link_of_a_page_leads_to_a_file_and_a_heading(page: Path) -> None:
    for link in LINK.finditer(CODE.sub("", page.read_text())):
        target = page.parent / link["target"] if link["target"] else page
        assert target.exists(), f"there is no {link['target']}"
        if link["anchor"]:
            assert link["anchor"] in anchors_of(target), f"{link['target']} has no heading for #{link['anchor']}"


def test_the_readme_is_for_a_newcomer_and_short() -> None:
    assert len((REPOSITORY / "README.md").read_text().splitlines()) <= 150


def test_every_page_is_in_the_navigation_of_the_site() -> None:
    navigation = (REPOSITORY / "mkdocs.yml").read_text()
    for page in DOCS.rglob("*.md"):
        assert f"- {page.relative_to(DOCS)}\n" in navigation


def test_terms_of_the_glossary_are_unique() -> None:
    rows = re.findall(r"^\| (?!term \|)(?!-)([^|]+) \|", (DOCS / "glossary.md").read_text(), re.MULTILINE)
    assert len(rows) > 70
    assert len(set(rows)) == len(rows)
