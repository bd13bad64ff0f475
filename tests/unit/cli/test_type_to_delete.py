"""`delete` for users who may write a key but cannot read it."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from crdtkv.cli.data.keys import _type_to_delete
from crdtkv.errors import Forbidden


async def test_a_key_that_cannot_be_read_is_taken_for_a_register_with_a_warning():
    refusal = Forbidden("no read access", bucket="default")
    bucket = SimpleNamespace(types_of=AsyncMock(side_effect=refusal))
    assert await _type_to_delete(bucket, "k") == ("register", f"the type of k could not be read ({refusal})")
