import pytest

from .mixed_cluster import MixedCluster
from .releases import COMMITS, extract


@pytest.fixture(scope="session")
def releases(tmp_path_factory):
    return {version: extract(version, tmp_path_factory.mktemp("release")) for version in COMMITS}


@pytest.fixture
async def cluster(tmp_path):
    async with MixedCluster(tmp_path) as cluster:
        yield cluster
    for node in cluster.nodes.values():
        assert "Traceback" not in node.log_file.read_text()
