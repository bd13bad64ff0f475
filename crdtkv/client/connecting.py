"""`connect` and `embedded`, the entry points: they check their arguments, and connect when awaited or entered."""

import gc
import os
from collections.abc import Generator, Iterable, Mapping
from pathlib import Path
from types import TracebackType
from typing import Any, NoReturn

from crdtkv.client.arguments import checked_timeout, deprecated
from crdtkv.client.client import Client
from crdtkv.client.core.connecting import Connect
from crdtkv.client.core.failover import Failover
from crdtkv.client.host import ClientHost
from crdtkv.client.targets import Embedded, Target, embedded_in, resolved
from crdtkv.client.value_ref import Level
from crdtkv.errors import InvalidRequest
from crdtkv.ids import is_name
from crdtkv.quorum.level import ConsistencyLevel, level_named
from crdtkv.runtime.extras import require
from crdtkv.security.certificates import Certificates
from crdtkv.wire.messages import TOOL_PREFIX, Hello

DEFAULT_TIMEOUT_S = 5.0


class Connecting:
    """The result of `connect`: await it, or use it with `async with`. It raises an error if used as a client."""

    def __init__(
        self,
        targets: tuple[Target, ...],
        datacenter: str | None,
        consistency: Level,
        timeout: float | None,
        failover: bool | Iterable[str],
        certificates: str | Path | None,
        user: str | None,
        tracer: Any,
    ) -> None:
        """Check the arguments.

        Raises:
            InvalidRequest, ConfigError: a target or an argument of `connect` is wrong.
        """
        if datacenter is not None and not isinstance(datacenter, str):
            raise InvalidRequest(f"datacenter must be a string, not {datacenter!r:.80}")
        if datacenter == "":
            deprecated('datacenter="" is deprecated: pass None')
            datacenter = None
        self._embedded: Embedded | None = None
        if (found := embedded_in(targets)) is None:
            self._cluster, self._addresses, said = resolved(targets, datacenter)
        else:  # it has no users, so that one set of options serves for a cluster too
            self._embedded, self._cluster, self._addresses, certificates, user = found[0], "", [], None, None
            said = {name: value for name, value in found[1].items() if name != "certificates"}
        self._datacenter = datacenter if datacenter is not None else said.get("datacenter")
        self._failover = Failover(self._datacenter, _others(failover, said.get("failover")))
        level = consistency if consistency is not None else said.get("consistency")
        self._level = level if level is None or isinstance(level, ConsistencyLevel) else level_named(level)
        if timeout is None and "timeout" in said:
            timeout = _seconds(said["timeout"])
        self.timeout_s = DEFAULT_TIMEOUT_S if timeout is None else checked_timeout(timeout)
        directory = certificates if certificates is not None else said.get("certificates")
        self._certificates = None
        if directory is not None:
            self._certificates = Certificates.of_user(Path(directory), user or said.get("user"))
            self._cluster = self._cluster or self._certificates.principal.cluster
        elif user is not None:
            raise InvalidRequest("`user=` requires `certificates=`")
        if tracer is not None:
            require("otel")
        self._tracer = tracer
        self._name_prefix = "python-"
        self._client: Client | None = None

    def __await__(self) -> Generator[Any, None, Client]:
        return self.open().__await__()

    async def __aenter__(self) -> Client:
        self._client = await self.open()
        return self._client

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._client is not None
        await self._client.close()

    def __enter__(self) -> NoReturn:
        raise InvalidRequest("this client requires `async with`; use `crdtkv.sync.connect(…)` for a plain `with`")

    def __exit__(self, *_: object) -> None:
        """Complete the context manager protocol; `__enter__` always raises."""

    def __getattr__(self, name: str) -> NoReturn:
        if not name.startswith("_") and hasattr(Client, name):
            raise InvalidRequest(
                f"this client is not connected yet, so it has no {name!r}: "
                "write `kv = await crdtkv.connect(…)`, or `async with crdtkv.connect(…) as kv:`"
            )
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")

    async def open(self, previous: Client | None = None) -> Client:
        """Connect. A client that replaces `previous` keeps its known nodes, home data center and failover callback."""
        if self._embedded is not None:
            if previous is not None:
                raise InvalidRequest(Embedded.FORKED)
            return await self._open_embedded(self._embedded)
        cluster, addresses, failover = self._cluster, self._addresses, self._failover
        if previous is not None and (views := previous._routing.views):
            cluster = previous.topology.cluster
            nodes = [(node.host, node.port) for view in views for node in view.ring.topology.nodes]
            addresses = list(dict.fromkeys([*addresses, *nodes]))
            if failover.home is None and (views[0].rank == 0 or failover.others is not None):
                failover = failover._replace(home=views[0].name)
        host = ClientHost(self._hello(cluster), self._certificates)
        host.on_failover = previous._host.on_failover if previous is not None else None
        return await self._connected(host, addresses, failover)

    async def _open_embedded(self, store: Embedded) -> Client:
        collects = gc.isenabled()
        gc.disable()  # the import makes no garbage, and looking for some takes a fifth of its time
        try:
            from crdtkv.inprocess.stores import share_of  # noqa: PLC0415 - the node is slow to import
        finally:
            if collects:
                gc.enable()

        share = await share_of(store, self._datacenter)
        failover = self._failover if share.has_datacenters else Failover(None, None)
        return await self._connected(ClientHost(self._hello(""), None, share), share.addresses, failover)

    def _hello(self, cluster: str) -> Hello:
        preferred = self._datacenter if is_name(self._datacenter) else ""
        return Hello(cluster, preferred or "", "client", f"{self._name_prefix}{os.getpid()}-{os.urandom(4).hex()}")

    async def _connected(self, host: ClientHost, addresses: list[tuple[str, int]], failover: Failover) -> Client:
        """Connect a host, and set up the buckets of an embedded store."""
        if self._tracer is not None:
            from crdtkv.client.tracing import Tracing  # noqa: PLC0415 - an extra

            host.on_begin = Tracing(self._tracer, host.core.routing.traces).begun
        try:
            await host.run(Connect(addresses, failover, self.timeout_s))
            client = Client(host, self._level, self.timeout_s)
            for bucket, options in self._embedded.buckets.items() if self._embedded else ():
                await _set_up(client, bucket, options)
        except BaseException:
            await host.close()
            raise
        return client


def as_tool(connecting: Connecting) -> Connecting:
    """Mark the connection of an operator's command, for which nodes keep places beyond their limit."""
    connecting._name_prefix = TOOL_PREFIX
    return connecting


async def _set_up(client: Client, bucket: str, options: Mapping[str, Any]) -> None:
    """Create a bucket with these options, or give them to the one that exists."""
    if bucket not in client.buckets:
        await client.create_bucket(bucket, exist_ok=True, **options)
    if options:
        await client.alter_bucket(bucket, **options)


def connect(
    *targets: Target,
    datacenter: str | None = None,
    consistency: Level = None,
    timeout: float | None = None,
    failover: bool | Iterable[str] = True,
    certificates: str | Path | None = None,
    user: str | None = None,
    tracer: Any = None,
) -> Connecting:
    """Connect to a cluster: `async with crdtkv.connect("127.0.0.1:7401") as kv: …`, or `kv = await crdtkv.connect(…)`.

    `targets` are addresses of any nodes, preferred node first: `"host:port"`, `"host:port,host:port"`, lists of these;
    `"crdtkv://host:port,host:port/?datacenter=eu"`, with optional parameters `datacenter`, `consistency`, `timeout`,
    `failover`, `certificates` and `user`; or the path of a `datacenters.yaml`. `"crdtkv://embedded"` names a store in
    this process, as `embedded` opens it, with the further parameters `path`, `name` and `buckets`.

    Requests go to `datacenter`, which defaults to the data center of the first address that responds in time. They fail
    over while too few of its nodes are reachable for the consistency level. `failover` is a list of data centers in
    order of preference, True for all (nearest first) or False for none; their addresses are discovered automatically.
    `consistency` overrides the bucket's default level. `timeout` is the default deadline in seconds (5 unless given; at
    most one day). The client is bound to the event loop in which it connects.

    A cluster with TLS needs `certificates`, a directory with `ca.crt` and the certificate of `user` (default: that of
    the environment variable CRDTKV_USER, or the only one there); a `datacenters.yaml` names the directory itself.

    With an OpenTelemetry `tracer`, as `opentelemetry.trace.get_tracer("shop")` returns it, each request has a span.

    Raises:
        InvalidRequest: there is no target, an address is malformed, the level is unknown or the timeout is invalid.
            When awaited or entered: the cluster has no such data center.
        ConfigError: the `datacenters.yaml` or a certificate is wrong.
        NoNodeReachable (when awaited or entered): no node answers.
        ProtocolError (when awaited or entered): another cluster or another kind of server answers.
    """
    return Connecting(targets, datacenter, consistency, timeout, failover, certificates, user, tracer)


def embedded(
    path: str | Path | None = None,
    *,
    buckets: Iterable[str] | Mapping[str, Mapping[str, Any]] = (),
    consistency: Level = None,
    timeout: float | None = None,
    tracer: Any = None,
) -> Connecting:
    """Open a store of one node in this process: `async with crdtkv.embedded() as kv: …`.

    Without a `path`, the store is in memory and ends with the client. With one it is durable in that directory, which
    the clients of one process share. `buckets` are created if they do not exist; a mapping also sets their options, as
    `alter_bucket` does. The other arguments are those of `connect`.

    Raises:
        InvalidRequest, InvalidKey: an argument is wrong.
        StorageError (when awaited or entered): another process uses the directory, or it is unusable or damaged.
        ConfigError (when awaited or entered): there is a path, and the extra `embedded` is not installed.
    """
    return connect(Embedded.checked(path, None, buckets), consistency=consistency, timeout=timeout, tracer=tracer)


def _others(failover: bool | Iterable[str], said: str | None) -> tuple[str, ...] | None:
    """Return the data centers that requests may go to besides the first one, in their order; None for all."""
    if failover is True and said is not None:
        failover = {"true": True, "false": False}.get(said, said.split(","))
    if isinstance(failover, bool):
        return None if failover else ()
    names = [] if isinstance(failover, str) or not isinstance(failover, Iterable) else list(failover)
    if not names or not all(isinstance(name, str) and name for name in names):
        raise InvalidRequest(f"failover must be True, False or a list of data center names, not {failover!r:.80}")
    return tuple(dict.fromkeys(names))


def _seconds(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return checked_timeout(text)
