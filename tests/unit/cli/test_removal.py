"""Removals by users who may write a key but cannot read it."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from crdtkv.cli.data.removal import target_of
from crdtkv.errors import Forbidden


async def test_a_key_that_cannot_be_read_is_taken_for_the_first_type_with_a_warning():
    refusal = Forbidden("no read access", bucket="default")
    bucket = SimpleNamespace(types_of=AsyncMock(side_effect=refusal))
    target = await target_of(bucket, "k", None, ("register", "lww"))
    assert (target.type_tag, target.exists) == ("register", None)
    assert target.caveat.startswith(f"the type of k could not be read ({refusal})")
