"""The autoscaler goes on, whatever the nodes do."""

import asyncio
from typing import Any

import pytest

from crdtkv.autoscale.autoscaler import Autoscaler, Commands
from crdtkv.cli.output import complain, say
from crdtkv.ring.load_balance import ScalingRules


class Silent:
    """A client whose nodes do not answer."""

    async def status(self) -> dict[str, Any]:
        return {"eu-1": None, "eu-2": None}


async def test_it_waits_while_no_node_answers(capsys: pytest.CaptureFixture[str]) -> None:
    client: Any = Silent()
    config: Any = {}
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(
            Autoscaler(client, ScalingRules(1, 3), 0.01, Commands("", ""), say, complain).run(lambda: config), 0.1
        )
    assert "no node responds; not scaling" in capsys.readouterr().err
