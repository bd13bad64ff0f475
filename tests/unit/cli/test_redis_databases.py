"""The option `--db` of `crdtkv redis`."""

import pytest

from crdtkv.cli.data.redis_gateway import _databases
from crdtkv.errors import CrdtkvError


def test_numbers_name_buckets():
    assert _databases(["1=carts", "15=locks"], "default") == {0: "default", 1: "carts", 15: "locks"}


@pytest.mark.parametrize("options", ["carts", "0=carts", "-1=carts", "1=", "1=a/b", "1=default", "1=a 1=b", "1=a 2=a"])
def test_a_database_needs_a_number_and_a_bucket_of_its_own(options):
    with pytest.raises(CrdtkvError):
        _databases(options.split(), "default")
