"""`redis`: serves the commands of Redis in front of a cluster."""

import asyncio
from typing import Annotated

import typer

from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, LevelText
from crdtkv.cli.output import say
from crdtkv.cli.processes import run_loop, stop_signal
from crdtkv.client.connecting import connect
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.errors import ConfigError
from crdtkv.ids import DEFAULT_BUCKET


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(redis)


def redis(
    port: Annotated[int, typer.Option(help="The port to listen on.", min=1, max=65535)] = 6379,
    host: Annotated[
        str, typer.Option(help="Listen address. Anyone who can connect gets the gateway's permissions.")
    ] = "127.0.0.1",
    bucket: BucketName = DEFAULT_BUCKET,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
) -> None:
    """Serve a bucket over the Redis protocol until interrupted."""
    from crdtkv.resp.commands import Commands
    from crdtkv.resp.gateway import Gateway

    cluster = load(config)
    home = next(iter(only(cluster, dc).datacenters))

    async def serve() -> None:
        stopped = stop_signal()
        async with connect(cluster, datacenter=home, consistency=level) as client:
            gateway = Gateway(Commands(client, bucket))
            try:
                server = await gateway.serve(host, port)
            except OSError as error:
                raise ConfigError(f"{host}:{port} cannot be used ({error.strerror}): choose another --port") from None
            say(f"redis-cli -h {host} -p {port}     serving bucket {bucket} in {home}; press Ctrl-C to stop")
            async with server:
                await stopped
                gateway.close()
                await asyncio.sleep(0)

    run_loop(serve())
