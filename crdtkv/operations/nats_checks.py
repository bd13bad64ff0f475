"""Checks of every NATS server in a configuration, from outside.

A node checks the one server that it is connected to, and one that cannot start reports nothing. These checks need
neither nodes nor credentials: a server describes itself in the greeting that precedes TLS, and on its monitoring port.
"""

import asyncio
import json
import re
from collections.abc import Iterator
from typing import Any

from crdtkv.admin.findings import Statuses
from crdtkv.config.addresses import address_of, is_loopback, redacted, urls_in
from crdtkv.config.model import ClusterConfig
from crdtkv.config.nats_requirements import check_limits, check_storage
from crdtkv.errors import BusError
from crdtkv.operations.host_checks import PROBE_S, Report, first_line
from crdtkv.runtime import direct_http

#: What each URL answered, or why it did not.
Answers = dict[str, dict[str, Any] | str]
#: Where a server without `store_dir` keeps its streams.
DEFAULT_STORE = "/tmp/nats/jetstream"  # noqa: S108 - only compared


async def check_nats(config: ClusterConfig, statuses: Statuses) -> Report:
    """Probe and judge the NATS servers of all data centers."""

    async def check(dc: str) -> Report:
        nats = config.datacenters[dc].nats
        urls, monitors = urls_in(nats.url), urls_in(nats.monitor_url)
        if not all(is_loopback(address_of(url)[0]) for url in urls):  # then loopback means a node's host, not this one
            monitors = [url for url in monitors if not is_loopback(address_of(url)[0])]
        greetings, figures = await asyncio.gather(
            asyncio.gather(*map(_greeting, urls)), asyncio.gather(*map(_figures, monitors))
        )
        return judged(
            config,
            dc,
            dict(zip(map(redacted, urls), greetings, strict=True)),
            dict(zip(map(redacted, monitors), figures, strict=True)),
            any(node and node.bus_up for node in statuses[dc].values()),
        )

    return Report.of_all(await asyncio.gather(*map(check, config.datacenters)))


def judged(config: ClusterConfig, dc: str, greetings: Answers, figures: Answers, is_in_use: bool) -> Report:
    """Judge the servers of a data center. If nodes use them (`is_in_use`), a firewall may hide them all from here."""
    report = Report([], [])
    for kind, answers, may_be_hidden in (("client", greetings, is_in_use), ("monitoring", figures, True)):
        silent = [f"{url}: {answer}" for url, answer in answers.items() if isinstance(answer, str)]
        if silent and len(silent) == len(answers) and may_be_hidden:
            report.notes.append(f"no NATS {kind} port in {dc} is reachable from this machine: {silent[0]}")
        else:
            report.problems.extend(silent)
    servers = {url: answer for url, answer in greetings.items() if isinstance(answer, dict)}
    for url, greeting in servers.items():
        report.problems.extend(_of_greeting(config, url, greeting))
    report.problems.extend(_of_cluster(dc, servers))
    running = len({str(greeting.get("server_id")) for greeting in servers.values()})
    for url, answer in figures.items():
        if isinstance(answer, dict):
            report.problems.extend(_of_figures(url, answer, running))
    if config.datacenters[dc].nats.monitor_url is None:
        report.notes.append(f"NATS in {dc} has no monitor_url, so `sync_interval: always` cannot be verified")
    return report


def _of_greeting(config: ClusterConfig, url: str, greeting: dict[str, Any]) -> Iterator[str]:
    version, payload = re.match(r"(\d+)\.(\d+)\.(\d+)", str(greeting.get("version"))), greeting.get("max_payload")
    if version is None or not isinstance(payload, int):
        yield f"{url}: the greeting is not that of a NATS server"
        return
    try:
        check_limits(url, tuple(map(int, version.groups())), payload, config.limits.message_bytes)
    except BusError as error:
        yield str(error)
    if not greeting.get("jetstream"):
        yield f"{url}: JetStream is off: add a 'jetstream' block"
    if config.security.certificates is not None and not (greeting.get("tls_required") and greeting.get("tls_verify")):
        yield f"{url}: does not require client certificates: include the users file from `crdtkv provision`"


def _of_cluster(dc: str, servers: dict[str, dict[str, Any]]) -> Iterator[str]:
    """Nodes choose among the URLs at random, so separate servers would each hold a part of the stream."""
    clusters = {str(one.get("cluster") or f"none ({one.get('server_id')})") for one in servers.values()}
    if len(clusters) > 1:
        found = ", ".join(f"{url} in {one.get('cluster') or 'none'}" for url, one in servers.items())
        yield f"the NATS servers of {dc} are not one cluster ({found}): give them the same 'cluster' name and routes"


def _of_figures(url: str, figures: dict[str, Any], running: int) -> Iterator[str]:
    try:
        settings = check_storage(url, figures)
    except BusError as error:
        yield str(error)
    else:
        if settings.get("store_dir") == DEFAULT_STORE:
            yield f"{url}: keeps its streams in {DEFAULT_STORE}, which a reboot may empty: set 'store_dir'"
    routes = figures.get("remotes")
    if isinstance(routes, int) and routes < running - 1:
        yield (
            f"{url}: has routes to {routes} of the {running - 1} other running servers: check 'routes', their TLS "
            "settings, and that the cluster port is open"
        )


async def _greeting(url: str) -> dict[str, Any] | str:
    try:
        line = await first_line(*address_of(url))
    except ConnectionError as error:
        return str(error)
    return _object_in(line.removeprefix(b"INFO "))


async def _figures(url: str) -> dict[str, Any] | str:
    try:
        return _object_in(await asyncio.to_thread(direct_http.get, f"{url.rstrip('/')}/varz", PROBE_S))
    except (*direct_http.HTTP_ERRORS, ValueError) as error:
        return f"no answer ({getattr(error, 'reason', error)})"


def _object_in(text: bytes) -> dict[str, Any] | str:
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        found = None
    return found if isinstance(found, dict) else "the answer is not that of a NATS server"
