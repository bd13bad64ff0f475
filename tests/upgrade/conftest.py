import pytest

from .mixed_cluster import MixedCluster
from .releases import COMMITS, extract


def pytest_itemcollected(item):
    """Leave a test's releases between its oldest and its newest one to the night."""
    for mark in item.iter_markers("parametrize"):
        if mark.args[0] == "version" and item.callspec.params["version"] in [*mark.args[1]][1:-1]:
            item.add_marker(pytest.mark.night)


@pytest.fixture(scope="session")
def releases(tmp_path_factory):
    return {version: extract(version, tmp_path_factory.mktemp("release")) for version in COMMITS}


@pytest.fixture
async def cluster(tmp_path):
    async with MixedCluster(tmp_path) as cluster:
        yield cluster
    for node in cluster.nodes.values():
        assert "Traceback" not in node.log_file.read_text()
