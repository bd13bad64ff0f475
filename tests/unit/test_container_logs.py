"""A container test that cannot start shows the containers' logs. A script stands in for Docker."""

import os
from unittest.mock import patch

import pytest

from tests.deploy.deployment import Deployment

DOCKER = """#!/bin/sh
case "$*" in
  *" version" | *" build") ;;
  ps*) echo test-eu-1 ;;
  logs*test-eu-1) echo "cannot open the store" >&2 ;;
  *) echo "unhealthy"; exit 1 ;;
esac
"""


@pytest.fixture
def deployment(tmp_path):
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    with patch.dict(os.environ, PATH=str(tmp_path)):  # also undoes what `Deployment` sets
        yield Deployment()


@pytest.mark.parametrize("call", ["start", "compose up eu-1", "healthy eu-1"])
async def test_the_failure_has_the_log_of_each_container(deployment, call):
    method, *arguments = call.split()
    with pytest.raises(AssertionError, match=r"(?s)unhealthy.*log of test-eu-1:\ncannot open the store"):
        await getattr(deployment, method)(*arguments)
