"""`ping`: whether a data center answers."""

import typer

from crdtkv.cli.options import CONFIG, ConfigFile, Datacenter, Json, Timeout
from crdtkv.cli.output import as_json, say
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(ping)


def ping(config: ConfigFile = CONFIG, dc: Datacenter = None, timeout: Timeout = 5.0, json_output: Json = False) -> None:
    """Check that a data center answers.

    Exits with 0 if one of its nodes answers, and with 3 if none does. Use `status` to check all nodes.
    """

    async def act(client: Client) -> tuple[str, float]:
        return client.datacenter, await client.ping()

    datacenter, seconds = with_client(config, dc, None, timeout, act)
    if json_output:
        as_json({"datacenter": datacenter, "seconds": round(seconds, 6)})
    else:
        say(f"{datacenter} answered in {seconds * 1000:.1f} ms")
