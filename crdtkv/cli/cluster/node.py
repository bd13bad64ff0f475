"""`node` and `demo`: run a node, or a demonstration on a whole cluster."""

import asyncio
import contextlib
import gc
import json
import logging
import os
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from crdtkv.cli.options import CONFIG, ConfigFile
from crdtkv.cli.output import EXIT_CALL, EXIT_NO, complain
from crdtkv.cli.processes import open_directory, run_loop, stop_signal
from crdtkv.config.addresses import is_loopback
from crdtkv.config.loader import example, load, parse
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import ConfigError, CrdtkvError, DamagedStore, InvalidRequest, StorageError
from crdtkv.runtime.extras import require
from crdtkv.security.certificates import Certificates, node_certificates
from crdtkv.server.allocator import share_arenas
from crdtkv.server.memory_limit import cgroup_limit_mib, with_budget
from crdtkv.server.short_collections import THRESHOLDS, ShortCollections

if TYPE_CHECKING:
    from crdtkv.server.node_server import NodeServer

#: The result of `_serve` if the node should restart as a new process: a damaged database cannot be closed.
_AGAIN = -1


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(demo)
    app.command()(node)


def node(
    name: Annotated[str, typer.Argument(help="The node's name in the configuration.")],
    config: ConfigFile = CONFIG,
    data: Annotated[
        Path | None, typer.Option(envvar="CRDTKV_DATA", help="Data directory. Default: crdtkv-data/NAME.")
    ] = None,
    listen: Annotated[
        str | None,
        typer.Option(
            envvar="CRDTKV_LISTEN",
            help="Listen address; defaults to the node's configured host. Use 0.0.0.0 in a container.",
        ),
    ] = None,
    insecure: Annotated[bool, typer.Option("--insecure", help="Run without TLS; only on loopback addresses.")] = False,
    insecure_network: Annotated[
        bool,
        typer.Option(
            "--insecure-network",
            help="Run without TLS on a private network: every process on it can read and write everything.",
        ),
    ] = False,
    log_format: Annotated[str, typer.Option(help="Log format: 'text' or 'json'.")] = "text",
    nodes_in_cgroup: Annotated[
        int, typer.Option(min=1, help="How many nodes share the cgroup memory limit that sets this node's budget.")
    ] = 1,
) -> None:
    """Run one node of the cluster, until SIGTERM or Ctrl-C.

    SIGHUP reloads the certificates and the access list.
    """
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # until the server can reload
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # the first process of a container has no default action
    require("server")
    if log_format not in ("text", "json"):
        raise ConfigError(f"--log-format must be 'text' or 'json', not {log_format!r}")
    cluster_config = load(config)
    found = cluster_config.find_node(name)
    certificates = None
    if cluster_config.security.certificates is not None and not (insecure or insecure_network):
        certificates = node_certificates(Path(cluster_config.security.certificates), name)
    elif found is not None:
        _require_openness(listen or found[1].host, insecure, insecure_network)
    _log_to_stderr(log_format, name)
    if insecure_network:
        logging.getLogger("crdtkv.node").warning(
            "this node is running without TLS or authentication: any process on its network can read and write all data"
        )
    storage = with_budget(cluster_config.storage, cgroup_limit_mib(), nodes_in_cgroup)
    cluster_config = cluster_config.model_copy(update={"storage": storage})
    sys.setswitchinterval(0.001)  # the fsync thread gets the interpreter back sooner
    share_arenas()
    gc.set_threshold(*THRESHOLDS)
    os.umask(0o077)
    code = run_loop(_serve(cluster_config, name, data or Path("crdtkv-data") / name, listen, certificates, config))
    if code == _AGAIN:
        from crdtkv.local.processes import crdtkv_command

        os.execv(sys.executable, crdtkv_command(*sys.argv[1:]))  # noqa: S606 - this very command
    raise typer.Exit(code)


def demo(
    config: ConfigFile = CONFIG,
    keep: Annotated[Path | None, typer.Option(help="Keep the cluster's data and logs in this directory.")] = None,
    secure: Annotated[bool, typer.Option("--secure", help="Use TLS with temporary certificates.")] = False,
    scale: Annotated[
        bool, typer.Option("--scale", help="Demonstrate autoscaling instead; takes about two minutes.")
    ] = False,
    web: Annotated[bool, typer.Option("--web", help="Run an interactive demo in the browser, until Ctrl-C.")] = False,
) -> None:
    """Run a 20-second demonstration.

    Starts a cluster, partitions it, heals the partition and kills a node.
    """
    from crdtkv.cli.demo.demonstration import Demonstration, Guarantees
    from crdtkv.cli.demo.scaling_demonstration import ADDED, Scaling
    from crdtkv.local.certificates import with_certificates
    from crdtkv.local.machines import with_nodes
    from crdtkv.local.ports import on_free_ports

    if scale and web:
        raise InvalidRequest("--scale and --web are mutually exclusive")
    os.umask(0o077)
    shown = load(config) if config != CONFIG or config.exists() else parse(example())
    if scale:
        shown = only(shown, None)
        shown = with_nodes(shown, len(shown.nodes) + ADDED)
    elif len(shown.datacenters) < 2:
        raise ConfigError(
            f"the demonstration requires at least two data centers, got only {', '.join(shown.datacenters)}"
        )
    moved = on_free_ports(shown)
    show: Callable[[ClusterConfig, Path], Demonstration] = Scaling if scale else Guarantees
    if web:
        require("server")
        from crdtkv.cli.demo.web_demonstration import Playground

        show = Playground
    with contextlib.ExitStack() as stack:
        directory = keep or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="crdtkv-demo-")))
        if secure:
            moved = with_certificates(moved, directory / "certs")
        run_loop(show(moved, directory).run())


async def _serve(
    config: ClusterConfig, name: str, data: Path, listen: str | None, certificates: Certificates | None, file: Path
) -> int:
    from crdtkv.server.node_server import NodeServer
    from crdtkv.storage.directory_lock import holding

    ShortCollections().run()
    server = NodeServer(config, name, data, listen, certificates, file)
    try:
        with holding(data, f"crdtkv node {name}"):
            if (warning := open_directory(data)) is not None:
                logging.getLogger("crdtkv.node").warning("%s", warning)
            return await _serve_until_told(server, name)
    except StorageError as error:  # the directory cannot be used
        complain(f"{name}: {error}")
        return EXIT_CALL


async def _serve_until_told(server: "NodeServer", name: str) -> int:
    from crdtkv.bus.connection import canceled

    stopping = stop_signal()
    starting = asyncio.ensure_future(server.start())
    try:
        await asyncio.wait([starting, stopping], return_when=asyncio.FIRST_COMPLETED)
        if not starting.done():
            await canceled([starting])
            await asyncio.gather(starting, return_exceptions=True)
            return 0
        await starting
        asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, server.reload)
        ends: list[asyncio.Future[Any]] = [server.failed, stopping]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        if not server.failed.done():
            draining: asyncio.Future[Any] = asyncio.ensure_future(server.drain())
            ends = [server.failed, draining]
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
            draining.cancel()
        if server.failed.done():
            raise server.failed.result()
    except CrdtkvError as error:
        if isinstance(error, DamagedStore) and server.failed.done():
            complain(f"{name}: {error}: restarting with an empty store, to be rebuilt from other replicas")
            return _AGAIN
        complain(f"{name}: {error}")
        return EXIT_NO if server.has_left else EXIT_CALL
    finally:
        await server.stop()
    return 0


def _require_openness(address: str, insecure: bool, insecure_network: bool) -> None:
    """Allow a node to run without TLS only if that was requested.

    Raises:
        ConfigError: it was not.
    """
    if insecure_network or (insecure and is_loopback(address)):
        return
    raise ConfigError(
        "this node has no certificates: create them with `crdtkv cert` and set security.certificates. To run without "
        "TLS, use --insecure on a loopback address, or --insecure-network on a fully trusted network"
        + (f" ({address} is not loopback)" if insecure else "")
    )


class _JsonLines(logging.Formatter):
    """One JSON object per line."""

    def format(self, record: logging.LogRecord) -> str:
        fields = {"time": record.created, "level": record.levelname.lower(), "logger": record.name}
        fields["message"] = record.getMessage()
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        return json.dumps(fields)


def _log_to_stderr(log_format: str, name: str) -> None:
    handler = logging.StreamHandler(sys.stderr)
    text = logging.Formatter(f"%(asctime)s {name} %(levelname)s %(message)s")
    handler.setFormatter(_JsonLines() if log_format == "json" else text)
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    logging.getLogger("nats").setLevel(logging.CRITICAL)
