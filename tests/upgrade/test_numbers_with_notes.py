"""The clients and gateways of all releases read a number that this gateway has stored with a note."""

import pytest

from crdtkv.causality.context import EMPTY
from crdtkv.resp.stored.string_values import incremented, stored_form

from .releases import COMMITS

READ = """
import sys
from importlib import import_module
has_gateway = sys.argv[2] not in ("0.1.0", "0.2.0")
cbor = import_module("crdtkv.encoding.cbor" if has_gateway else "crdtkv.cbor")
stored = bytes.fromhex(sys.argv[1])
print(repr(cbor.decode_value(stored)))
if has_gateway:
    from crdtkv.causality.dot import Dot
    from crdtkv.crdt.register import Register, Version
    values = import_module("crdtkv.resp.values" if sys.argv[2] in ("0.3.0", "0.4.0") else "crdtkv.resp.stored.values")
    assert values.shown_value(Register((Version(Dot("a", 1), 1, stored),))) == b"12"
"""


@pytest.mark.parametrize("version", COMMITS)
async def test_a_release_reads_the_value_alone(releases, version, tmp_path):
    stored = stored_form(incremented(None, b"12", EMPTY, "eu", 1))
    assert await releases[version].run("-c", READ, stored.hex(), version, cwd=tmp_path) == "'12'\n"
