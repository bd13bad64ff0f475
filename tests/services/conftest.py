"""Tests with third-party servers and long scenarios on real processes. Run them with `.ci/run services`.

The fixtures are those of `tests/integration`.
"""

from tests.integration.conftest import cluster, eu, forked_nodes, mended_in_the_end, shared, us

__all__ = ["cluster", "eu", "forked_nodes", "mended_in_the_end", "shared", "us"]
