"""Fixtures for pytest, which finds them when crdtkv is installed.

def test_visits(crdtkv_store):
    assert crdtkv_store.connect().counter("visits").increment() == 1

pytest loads this module in every run, so it is outside the package, and imports that only when a test asks for a
fixture. PYTEST_DONT_REWRITE: see `crdtkv`.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from crdtkv.testing import Cluster

#: The options of a bucket that name data centers.
_PLACEMENT = {"datacenters", "conditional_datacenter"}


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", "crdtkv(datacenters, nodes, buckets, hold): the shape of the crdtkv fixtures")


@pytest.fixture
def crdtkv_store(request: pytest.FixtureRequest) -> "Iterator[Cluster]":
    """Provide an empty store of one node, in memory: use its `url()`, `connect()` and `advance(seconds)`."""
    from crdtkv.testing import Cluster  # noqa: PLC0415 - the node is slow to import

    buckets = _options(request).get("buckets", ())
    if isinstance(buckets, dict):  # so that one marker serves both fixtures
        buckets = {name: _unplaced(options) for name, options in buckets.items()}
    with Cluster(["local"], 1, buckets) as store:
        yield store


@pytest.fixture
def crdtkv_cluster(request: pytest.FixtureRequest) -> "Iterator[Cluster]":
    """Provide the empty data centers `eu` and `us` of three nodes each, to `cut`, `heal`, `settle` and `advance`."""
    from crdtkv.testing import Cluster  # noqa: PLC0415

    with Cluster(**_options(request)) as cluster:
        yield cluster


def _unplaced(options: Any) -> Any:
    return {name: options[name] for name in options.keys() - _PLACEMENT} if isinstance(options, dict) else options


def _options(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Return the arguments of the test's markers; the closest one wins."""
    markers = [*request.node.iter_markers("crdtkv")]
    if any(marker.args or marker.kwargs.keys() - {"datacenters", "nodes", "buckets", "hold"} for marker in markers):
        raise pytest.UsageError(
            "the marker crdtkv takes only the keyword arguments datacenters, nodes, buckets and hold"
        )
    return {name: value for marker in reversed(markers) for name, value in marker.kwargs.items()}
