"""`up`: run a whole cluster on this machine."""

import asyncio
import json
import os
import re
import time
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from crdtkv.autoscale.autoscaler import Autoscaler
from crdtkv.autoscale.policy import TARGET_WAIT_S
from crdtkv.cli.arguments import no_url
from crdtkv.cli.options import CONFIG, ConfigFile
from crdtkv.cli.output import EXIT_NO, complain, say
from crdtkv.cli.processes import open_directory, run_loop, stop_signal
from crdtkv.client.connecting import connect
from crdtkv.config.loader import dump, example, load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import ConfigError, InvalidRequest
from crdtkv.ring.load_balance import ScalingRules
from crdtkv.security.node_http import url_of

if TYPE_CHECKING:
    from crdtkv.local.cluster import LocalCluster

#: How long the load is measured before each decision of `--autoscale`.
_MEASURE_S = 15.0


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(up)


def up(
    config: ConfigFile = CONFIG,
    data: Annotated[Path, typer.Option(help="Data directory for the cluster.")] = Path("crdtkv-data"),
    cuttable: Annotated[bool, typer.Option("--cuttable", help="Allow `crdtkv cut` to cut links.")] = False,
    dc: Annotated[
        list[str] | None, typer.Option(help="Run only this data center; repeatable. Default: all.", callback=no_url)
    ] = None,
    secure: Annotated[bool, typer.Option("--secure", help="Use TLS with certificates generated under --data.")] = False,
    autoscale: Annotated[
        str | None,
        typer.Option(metavar="MIN..MAX", help="Scale each data center with the load; see `crdtkv autoscale`."),
    ] = None,
) -> None:
    """Run a whole cluster on this machine.

    Runs until interrupted. If there is no configuration file, writes an example with two data centers of three nodes
    each.
    """
    if config == CONFIG and not config.exists():
        config.write_text(example(), encoding="utf-8")
        say(f"wrote an example configuration to {config}")
    os.umask(0o077)
    cluster_config = load(config)
    for name in dc or ():
        only(cluster_config, name)
    rules = _rules(autoscale) if autoscale is not None else None
    _require_another_file(config, data, cluster_config)
    if (warning := open_directory(data)) is not None:
        complain(warning)
    where = str(config)
    if secure:
        from crdtkv.local.certificates import with_certificates

        cluster_config = with_certificates(cluster_config, data / "certs")
        where = str(data / "datacenters.yaml")
    run_loop(_up(cluster_config, data, where, cuttable, dc, rules))


def _rules(bounds: str) -> ScalingRules:
    """Return the rules for the numbers of nodes in `MIN..MAX`.

    Raises:
        InvalidRequest: these are no such numbers.
    """
    found = re.fullmatch(r"(\d{1,4})\.\.(\d{1,4})", bounds)
    if found is None or not 1 <= int(found[1]) <= int(found[2]):
        raise InvalidRequest(f"--autoscale must be a range of node counts such as 3..5, not {bounds!r}")
    return ScalingRules(int(found[1]), int(found[2]), target_wait_s=TARGET_WAIT_S)


async def _up(
    config: ClusterConfig,
    data: Path,
    config_path: str,
    cuttable: bool,
    dc: Collection[str] | None,
    rules: ScalingRules | None,
) -> None:
    from crdtkv.local.cluster import LocalCluster
    from crdtkv.local.partitions import Cuts

    stopping = stop_signal()
    began = time.monotonic()
    cluster = LocalCluster(config, data, cuttable, datacenters=dc)
    say(f"starting {len(cluster.datacenters)} data centers under {data}/ ({_openness(config)}) …")
    cuts = Cuts(data) if cuttable else None
    starting = asyncio.ensure_future(cluster.start())
    working: list[asyncio.Task[None]] = []
    try:
        await asyncio.wait([starting, stopping], return_when=asyncio.FIRST_COMPLETED)
        if not starting.done():
            starting.cancel()
            await asyncio.gather(starting, return_exceptions=True)
            return
        await starting
        say(f"ready after {time.monotonic() - began:.1f} s\n")
        _explain(config, cluster, config_path)
        if cuts is not None:
            cuts.prepare()
            working.append(asyncio.create_task(cuts.carry_out(cluster)))
        if rules is not None:
            working += await _autoscaled(cluster, rules)
        await _watch(cluster, stopping)
        if cuts is not None:
            cuts.end()
    finally:
        for task in working:
            task.cancel()
        await asyncio.gather(*working, return_exceptions=True)
        has_begun = bool(cluster.nodes)
        if has_begun:
            say("stopping …")
        await cluster.stop()
        if has_begun:
            say("stopped; the data is kept for the next `crdtkv up`")


def _openness(config: ClusterConfig) -> str:
    return "with TLS" if config.security.certificates is not None else "no TLS, loopback only"


async def _autoscaled(cluster: "LocalCluster", rules: ScalingRules) -> list[asyncio.Task[None]]:
    """Add nodes to the configuration up to the largest number, and begin to follow the load of each data center."""
    from crdtkv.local.certificates import with_certificates
    from crdtkv.local.machines import LocalMachines, with_nodes

    # All nodes share the cores of this machine, so no node ever uses a whole one.
    cores = (os.cpu_count() or 1) / (rules.most * len(cluster.datacenters))
    rules = replace(rules, target=rules.target * min(1.0, cores))
    configured = set(cluster.nodes)
    more = with_nodes(cluster.config, rules.most)
    if more.security.certificates is not None:
        more = with_certificates(more, Path(more.security.certificates))
    cluster.add_nodes(more)
    for name in cluster.nodes.keys() - configured:
        if (cluster.directory / name).is_dir():  # it was in the ring when the cluster was stopped, or has left
            await cluster.start_node(name, ready=False)

    async def follow(datacenter: str) -> None:
        config = only(cluster.config, datacenter)
        async with connect(config, timeout=10) as client:
            await Autoscaler(client, rules, _MEASURE_S, LocalMachines(cluster), say, complain).run(lambda: config)

    say(f"\n{rules.least} to {rules.most} nodes in each data center, as the load demands")
    return [asyncio.create_task(follow(datacenter)) for datacenter in cluster.datacenters]


def _explain(config: ClusterConfig, cluster: "LocalCluster", config_path: str) -> None:
    """Print how to use the cluster."""
    datacenters = cluster.datacenters
    for dc in datacenters:
        nodes = "  ".join(f"{one.name} {one.host}:{one.port}" for one in config.datacenters[dc].nodes)
        say(f"  {dc}: {nodes}  NATS {config.datacenters[dc].nats.url}")
    first, *others = datacenters
    other = others[0] if others else first
    one = config.datacenters[first].nodes[0]
    where = "" if config_path == "datacenters.yaml" else f" --config {config_path}"
    for name in cluster.outside:
        say(f"  {name} is not in the ring: waiting for `crdtkv join {name}{where}`")
    say(f"\nopen the dashboard:\n  {url_of(one, config.security)}")
    curl = f"curl --cacert {config.security.certificates}/ca.crt" if config.security.https else "curl"
    look = f"nats --server {config.datacenters[first].nats.url} stream view CRDTKV_{config.cluster}_{first}"
    look += " --translate 'crdtkv decode'"
    if config.security.certificates is not None:
        say(f"\nevery command needs this configuration, and its certificates:\n  export CRDTKV_CONFIG={config_path}")
        look = f"crdtkv stream view --dc {first}{where}"  # the nats CLI would need the paths of three files
    say(
        f"\ntry, in another terminal:\n"
        f"  crdtkv put user:1 '{json.dumps({'name': 'Ada'})}' --dc {first}{where}\n"
        f"  crdtkv get user:1 --dc {other}{where}\n"
        f"  crdtkv incr views 3 --dc {first}{where}\n"
        f"  crdtkv status{where}     crdtkv lag{where}     crdtkv ring --key user:1{where}\n"
        f"  {look}\n"
        f"  {curl} {url_of(one, config.security)}metrics\n\n"
        f"Ctrl-C stops everything."
    )


async def _watch(cluster: "LocalCluster", stopping: asyncio.Future[None]) -> None:
    """Restart nodes whose process has ended (a user may kill one), and print that; until the stop signal."""
    ended: set[str] = set()
    while not stopping.done():
        await asyncio.wait([stopping], timeout=0.5)
        for name, child in list(cluster.nodes.items()):
            if child.is_running:
                ended.discard(name)
            elif name not in ended and (code := await child.wait()) is not None:
                ended.add(name)
                if code == EXIT_NO:
                    say(f"{name} has left the cluster")
                    continue
                say(f"{name} exited; restarting it")
                restarting = asyncio.ensure_future(cluster.start_node(name))
                await asyncio.wait([restarting, stopping], return_when=asyncio.FIRST_COMPLETED)
                if not restarting.done():
                    restarting.cancel()
                await asyncio.gather(restarting, return_exceptions=True)
                if stopping.done():
                    return
                is_ready = child.is_running
                say(f"{name} {'is ready again' if is_ready else 'does not start: ' + child.last_words(1)}")


def _require_another_file(config_path: Path, data: Path, config: ClusterConfig) -> None:
    """Keep `up` from overwriting the user's configuration file with its own.

    Raises:
        ConfigError: they are the same file.
    """
    from crdtkv.local.directory import CONFIGURATION

    own = data / CONFIGURATION
    if own.exists() and own.samefile(config_path) and own.read_text(encoding="utf-8") != dump(config):
        raise ConfigError(f"{config_path}: would be overwritten by `crdtkv up`: choose another --data directory")
