"""The locked versions fit what `pyproject.toml` asks for, and are the same in all files."""

import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[3]
#: The extras that `make lock` resolves into each file.
EXTRAS = {"node": ("server", "fast", "tls", "s3", "redis"), "test": ("fast", "test"), "dev": ("dev",)}


def locked(name: str) -> dict[str, set[str]]:
    """Return the versions of each package; there are several where platforms differ."""
    versions: dict[str, set[str]] = {}
    for line in (ROOT / "requirements" / f"{name}.txt").read_text().splitlines():
        if found := re.match(r"([\w.-]+)==(\S+)", line):
            versions.setdefault(canonicalize_name(found[1]), set()).add(found[2])
    return versions


def asked(extras: tuple[str, ...]) -> list[Requirement]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    found = [Requirement(text) for text in project["dependencies"]]
    for extra in extras:
        for text in project["optional-dependencies"][extra]:
            one = Requirement(text)
            found += asked(tuple(one.extras)) if one.name == project["name"] else [one]
    return found


@pytest.mark.parametrize("name", EXTRAS)
def test_every_dependency_is_locked_to_a_version_that_fits(name: str) -> None:
    versions = locked(name)
    for one in asked(EXTRAS[name]):
        found = versions.get(canonicalize_name(one.name), set())
        assert found, f"{one.name} is missing: run `make lock`"
        assert all(one.specifier.contains(version) for version in found), f"{one}: run `make lock`"


@pytest.mark.parametrize("name", ["node", "test"])
def test_what_runs_is_what_was_checked(name: str) -> None:
    everything = locked("dev")
    assert {package: found for package, found in locked(name).items() if everything.get(package) != found} == {}


@pytest.mark.parametrize("name", EXTRAS)
def test_the_locks_also_cover_the_oldest_python(name: str) -> None:
    """redis-py needs this package only before Python 3.11.3, so a lock that starts at a later version lacks it."""
    assert "async-timeout" in locked(name)
