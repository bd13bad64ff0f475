"""The public surface only grows."""

import importlib
import inspect
import re

import pytest

from .recorded_surface import RECORDS, breaks, surface_of
from .releases import COMMITS, CURRENT, PROGRAMS, ROOT

#: Signatures of 0.1.0, and the forms that replaced them with the same meaning.
EQUIVALENT = {
    # The timeout still defaults to 5 seconds, unless the connection URL sets one.
    "datacenter=None consistency=None timeout=5.0": "datacenter=None consistency=None timeout=None",
    # The inherited constructor took any arguments, of which only the message was used.
    "Overloaded.__init__\t*args=": "Overloaded.__init__\tmessage='overloaded'",
}


def recorded(version):
    text = (RECORDS / f"{version}.txt").read_text()
    for old, new in EQUIVALENT.items():
        text = text.replace(old, new)
    return text.splitlines()


async def test_everything_that_a_release_offered_is_still_offered(cluster):
    current = await surface_of(CURRENT, cluster)
    broken = [f"{version}: {problem}" for version in COMMITS for problem in breaks(recorded(version), current)]
    assert not broken, "\n".join(broken)


def is_python_name(module, name):
    try:
        return not inspect.ismodule(getattr(importlib.import_module(module), name))
    except (ModuleNotFoundError, AttributeError):  # a logger, a NATS subject or a file
        return False


@pytest.mark.filterwarnings("ignore:crdtkv.* is deprecated")
async def test_the_surface_includes_every_name_that_the_manual_and_the_examples_use(tmp_path):
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/*.py")]
    text = "".join(page.read_text() for page in pages)
    mentioned = re.findall(r"\b(crdtkv(?:\.[a-z_]+)*)(?:\.| import )([A-Za-z]\w*)", text)
    used = {f"{module}.{name}" for module, name in set(mentioned) if is_python_name(module, name)}
    declared = await CURRENT.run(PROGRAMS / "declared_surface.py", *RECORDS.iterdir(), cwd=tmp_path)
    assert "crdtkv.config.loader.load" in used
    missing = used - {*declared.split()}
    assert not missing, f"add the modules of {missing} to MODULES in declared_surface.py"


@pytest.mark.parametrize("now", ["f\ta b=1 * c=2", "f\ta=0 b=1 d=3 * e= c=2", "f\ta b=1 c=2"])
def test_a_signature_may_grow(now):
    assert breaks(["f\ta b=1 * c=2"], [now, "g"]) == []


@pytest.mark.parametrize(
    "now", ["g", "f\ta b=1", "f\tx b=1 * c=2", "f\ta * b=1 c=2", "f\ta b * c=2", "f\ta b=5 * c=2", "f\ta b=1 * c=2 d"]
)
def test_a_change_that_breaks_a_caller_is_reported(now):
    assert len(breaks(["f\ta b=1 * c=2"], [now])) == 1
