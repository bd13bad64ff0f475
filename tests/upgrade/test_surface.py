"""The public surface only grows."""

import pytest

from .recorded_surface import RECORDS, breaks, surface_of
from .releases import COMMITS, CURRENT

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


@pytest.mark.parametrize("now", ["f\ta b=1 * c=2", "f\ta=0 b=1 d=3 * e= c=2", "f\ta b=1 c=2"])
def test_a_signature_may_grow(now):
    assert breaks(["f\ta b=1 * c=2"], [now, "g"]) == []


@pytest.mark.parametrize(
    "now", ["g", "f\ta b=1", "f\tx b=1 * c=2", "f\ta * b=1 c=2", "f\ta b * c=2", "f\ta b=5 * c=2", "f\ta b=1 * c=2 d"]
)
def test_a_change_that_breaks_a_caller_is_reported(now):
    assert len(breaks(["f\ta b=1 * c=2"], [now])) == 1
