"""`NodeServer`: one node as an asyncio application.

Start: lock the data directory, open the store, agree on the topology (or continue with the last one), listen, dial,
connect to NATS. Drain: wait until clients have left, each when it has all its answers. Stop: sync and close. It decides
nothing; `NodeCore` does.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Coroutine, Iterable
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import Any

from crdtkv.admin.http import HttpFace
from crdtkv.admin.recorder import Recorder
from crdtkv.admin.routes import application
from crdtkv.admin.startup_probes import answering_probes
from crdtkv.bus.home import HomeBus
from crdtkv.bus.remotes import RemoteBuses, canceled
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import BusError, ConfigError, DamagedStore, StorageError
from crdtkv.node.admin.status import config_differences
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.events import Event, Fetched, Stopping
from crdtkv.security.certificates import Certificates
from crdtkv.server.backups import Backups
from crdtkv.server.bucket_figures import BucketFigures
from crdtkv.server.config_file import ConfigFile
from crdtkv.server.data_directory import mark_damaged
from crdtkv.server.disk_forecast import DiskForecast
from crdtkv.server.erasure import Erasure
from crdtkv.server.node_disk import NodeDisk
from crdtkv.server.node_links import DRAIN_S, NodeLinks
from crdtkv.server.node_world import NodeWorld
from crdtkv.server.open_files import files_for_store
from crdtkv.server.page_client import PageClient
from crdtkv.server.read_threads import ReadThreads
from crdtkv.server.request_log import RequestLog
from crdtkv.server.start import Start
from crdtkv.server.stepper import Stepper, clock
from crdtkv.storage import identity
from crdtkv.storage.patching import read_warming_patches

LAST_POSITION_WAIT_S = 0.5

log = logging.getLogger("crdtkv.node")


class NodeServer:
    """One node. `failed` is set, with the reason, when the node cannot continue."""

    def __init__(
        self,
        config: ClusterConfig,
        node: str,
        data: Path,
        listen: str | None = None,
        certificates: Certificates | None = None,
        config_path: Path | None = None,
    ) -> None:
        """Prepare a node; `listen` is the address to listen on if it is not the node's host in the configuration.

        With `certificates` all links use TLS, and clients may do what the access list says. `config_path` is the
        file that `config` was read from.

        Raises:
            ConfigError: the configuration has no such node, the certificates are of another one, or the access list is
                wrong.
        """
        found = config.find_node(node)
        if found is None:
            names = ", ".join(one.name for one in config.nodes)
            raise ConfigError(f"no node {node!r} in the configuration: must be one of {names}")
        self._config = config
        self._datacenter, self._node_config = found
        self._config_file = ConfigFile(config_path, config, self._datacenter)
        self._node = node
        self._data = data
        self._listen_on = listen or self._node_config.host
        self._certificates = certificates
        if certificates is not None and certificates.principal.datacenter != self._datacenter:
            raise ConfigError(
                f"the certificate must belong to a node in {self._datacenter}, not to {certificates.principal}"
            )
        if config.security.https and certificates is None:
            raise ConfigError("security.https requires the node's certificate: start it without --insecure")
        self._tls = (lambda: certificates.https) if config.security.https and certificates is not None else None
        #: Whether it has ended because it is no part of the cluster any more.
        self.has_left = False
        self._page = PageClient(self._put)
        self._recorder = Recorder(self._page.survey)
        self._remotes = RemoteBuses(config, self._datacenter, node, self._put, self._ended, certificates)
        self._tasks: set[asyncio.Task[None]] = set()
        self._on_stop = contextlib.AsyncExitStack()
        self.failed: asyncio.Future[Exception] = asyncio.get_running_loop().create_future()

    async def start(self) -> None:
        """Start everything; returns when the node serves.

        Raises:
            StorageError: the data directory is unusable, damaged, or belongs to another node.
            ConfigError: a port is in use, or the node runs already.
            BusError: NATS may not carry a durable cluster.
        """
        try:
            await self._start()
        except DamagedStore:
            if (self._data / identity.FILE_NAME).exists():
                mark_damaged(self._data)  # or every start would fail at the same block
            raise

    async def _start(self) -> None:
        on_stop = self._on_stop
        self._links = links = NodeLinks(self._config, self._datacenter, self._node, self._certificates, self._put)
        owner = identity.Owner(self._config.cluster, self._datacenter, self._node)
        open_files = files_for_store(self._config.limits.connections_max, len(self._config.nodes))
        self._disk = disk = NodeDisk(self._data, self._config.storage, owner, open_files)
        on_stop.push_async_callback(lambda: disk.close(is_sound=not self.failed.done()))
        disk.establish()
        self._home = HomeBus(self._config, self._datacenter, self._node, self._put, self._certificates)
        on_stop.push_async_callback(self._home.close)
        start = Start(self._config, self._node, disk, self._home, self._certificates)
        async with answering_probes(self._listen_on, self._node_config.http_port, self._tls):
            topology = await start.first_topology()
        await start.refuse_a_second_process(topology)
        # Before this start is noted anywhere: one that finds its ports in use does not count.
        http = HttpFace(self._listen_on, self._node_config.http_port, self._tls)
        on_stop.callback(http.close)
        await links.bind(self._listen_on, self._node_config.port)
        on_stop.callback(links.stop_listening)
        is_checked = await start.outlive_copies()
        disk.check_continuity(self._home.topology.recorded_position, is_sole=not start.has_others(topology))
        if not is_checked or start.has_others(topology):  # otherwise no replica could fill the empty store
            disk.fence_an_old_copy(clock().wall_ms, self._config.collection.gc_grace_s)
        settings = NodeSettings(
            self._config,
            self._datacenter,
            self._node,
            topology,
            disk.who.incarnation,
            disk.who.starts,
            is_checked,
            disk.who.is_replacement,
            SystemRandom().getrandbits(64),
            disk.is_rebooted,
        )
        world = self._start_core(settings, owner)
        on_stop.callback(links.close)
        await links.serve()
        on_stop.callback(links.stop_listening)
        on_stop.push_async_callback(links.stop_dialing)
        links.follow_addresses(topology)
        on_stop.push_async_callback(self._remotes.close)
        on_stop.push_async_callback(self._cancel_tasks)
        world.follow_peers(topology)
        upkeep = disk.watch_space(self._put), self._erasure.run(), self._erasure.expire_copies(), self._backups.tidy()
        for work in (self._run_home(), *upkeep, self._forecast.run(self._steady_headroom)):
            self._spawn(work)
        if links.access is not None:
            self._spawn(links.access.follow())
        directory = self._certificates.directory if self._certificates is not None else None
        is_denied = links.access.denies if links.access is not None else lambda _: False
        grants = links.access.grants if links.access is not None else lambda *_: []
        recorder, ask = self._recorder, self._page.ask
        app = application(
            self.core, self._figures, recorder, ask, lambda: links.is_draining, directory, is_denied, grants
        )
        serving = self._spawn(http.serve(app))
        on_stop.push_async_callback(asyncio.wait, [serving])
        on_stop.callback(http.stop)
        self._spawn(self._recorder.run(self._data))
        self._spawn(self._buckets.run())
        log.info("%s serves on %s:%d, epoch %d", self._node, self._listen_on, self._node_config.port, topology.epoch)

    def _start_core(self, settings: NodeSettings, owner: identity.Owner) -> NodeWorld:
        """Build the core, and what feeds it and carries out its effects."""
        on_stop, store = self._on_stop, self._disk.store
        self._backups = backups = Backups(
            self._data,
            store,
            owner,
            lambda: self.core.parts.kernel.step.time.correction_ms,
            lambda: self.core.parts.kernel.step.pace.has_clients,
            lambda: self.core.parts.kernel.step.time.is_pending,
        )
        on_stop.push_async_callback(backups.close)
        self.core = self._links.core = NodeCore(settings, store, SystemRandom(), clock(), store)
        self._erasure = Erasure(self._data, store, self._config.storage, backups, lambda work: work(self.core))
        self._buckets = BucketFigures(self.core, store)
        self._forecast = DiskForecast(self._data)
        self.core.host_status = self._host_status
        if self._disk.who.renewed_because not in (None, identity.FIRST_START):
            self.core.stats.count("incarnations_renewed")
        read = partial(read_warming_patches, store.read_many)
        reads = ReadThreads(read, self._fetched, self._config.storage.budget.reading_bytes)
        on_stop.callback(reads.stop)
        world = NodeWorld(
            self.core,
            self._links,
            self._page,
            self._recorder,
            self._home,
            self._remotes,
            self._disk,
            reads,
            backups,
            self._erasure,
            RequestLog(self._node, self._config.limits.slow_request_ms / 1000),
            self._spawn,
            self._leave,
        )
        self._stepper: Stepper = Stepper(self.core, store, world, self._fail, self._links.stepped)
        self._links.hurry = self._stepper.hurry
        on_stop.push_async_callback(self._record_last_position)
        on_stop.push_async_callback(self._stepper.stop)
        return world

    async def drain(self) -> None:
        """Wait until clients and other data centers have turned to other nodes, for at most `DRAIN_S`."""
        until_s = time.monotonic() + DRAIN_S
        self._put(Stopping())
        await self._links.drain()
        while time.monotonic() < until_s and self._is_needed():  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    def _is_needed(self) -> bool:
        """Return whether requests may still be forwarded here, or an archive lacks writes of this node."""
        parts, now_s = self.core.parts, clock().monotonic_s
        is_publishing = parts.outbox.is_archived and parts.geo.bus_is_up and parts.outbox.unarchived_for_s(now_s) != 0
        return is_publishing or self.core.is_forwarded_to(now_s)

    def reload(self) -> None:
        """Reload the certificates and the access list now. An invalid file is logged and not applied."""
        if self._links.access is None:
            log.info("nothing to reload: no certificates are in use")
        elif problem := self._links.access.look():
            log.warning("reload failed: %s", problem)
        else:
            log.info("reloaded the certificates and the access list")

    async def stop(self) -> None:
        """Stop everything that was started, in reverse order; acknowledged writes are durable."""
        await self._on_stop.aclose()

    def _leave(self, reason: str) -> None:
        self.has_left = True
        self._fail(ConfigError(reason))

    def _put(self, event: Event) -> None:
        self._stepper.put(event)

    def _fetched(self, result: Fetched | Exception) -> None:
        self._stepper.fetched(result)

    async def _record_last_position(self) -> None:
        if self._home.is_connected:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._home.topology.note_position(), LAST_POSITION_WAIT_S)

    async def _run_home(self) -> None:
        if not self._home.is_connected:
            await self._home.connect()
        await self._home.poll()

    def _steady_headroom(self) -> int | None:
        """Return the headroom of the disk; None while the node receives shards, which is growth that will end."""
        cluster = self.core.parts.kernel.cluster
        is_receiving = not cluster.may.vouch or self.core.parts.anti_entropy.shards_to_copy
        return None if is_receiving else self._disk.headroom_bytes

    def _host_status(self) -> dict[str, Any]:
        return {
            "backlogs": self._erasure.compacting.backlogs(self.core),
            "backup": {"last_success_s": self._backups.last_success_s},
            "bucket_figures": self._buckets.snapshot(),
            "bus_warnings": self._home.warnings,
            "config_differs": config_differences(self.core.parts, self._config_file.current()),
            "disk_full_in_s": self._forecast.full_in_s,
            "disk_volume": self._disk.volume,
            "erasure": self._erasure.snapshot(self.core),
            "events": self._recorder.own_events,
            "figures": {name: value for name, _, value in self._figures()},
            "leaving_nodes": [node.name for node in self.core.topology.nodes if node.leaves],
            "remote_bus_problems": self._remotes.problems,
            "certificate_expires_s": self._certificates.expires_s if self._certificates is not None else None,
            "expiring_users": self._links.access.expiring() if self._links.access is not None else {},
            "revoked_certificates": self._certificates.revocations.count if self._certificates is not None else 0,
        }

    def _figures(self) -> Iterable[tuple[str, str, float]]:
        yield "cpu_seconds", "CPU time the process has used", time.process_time()
        waits = "Its rate is the mean time in seconds for which a request waits for the running step"
        yield "step_wait_integral", waits, self._stepper.wait_integral
        yield "client_links", "Connected clients", float(self._links.clients)
        yield "client_links_used_ratio", "Used share of the nearest limit on connections", self._links.used_ratio
        yield "disk_headroom_bytes", "Space left for writes, blob garbage included", float(self._disk.headroom_bytes)
        taken = "When the last complete backup to a destination was taken, in seconds since 1970; 0 if there is none"
        yield "backup_last_success_timestamp_seconds", taken, self._backups.last_success_s or 0.0
        if self._certificates is not None:
            ends = "When the certificate of the node ends, in seconds since 1970"
            yield "certificate_expiry_timestamp_seconds", ends, self._certificates.expires_s
        if self._links.access is not None:
            expiring = float(len(self._links.access.expiring()))
            yield "expiring_users", "Connected users whose certificate ends within 14 days", expiring
        for name, value in self._disk.store.figures().items():
            yield f"storage_{name}", f"RocksDB: {name.replace('_', ' ')}", float(value)

    async def _cancel_tasks(self) -> None:
        await canceled([*self._tasks])

    def _spawn(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: "asyncio.Task[None]") -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            if not isinstance(error, (BusError, ConfigError, StorageError)):
                log.error("a background task failed", exc_info=error)
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if not self.failed.done():
            if isinstance(error, DamagedStore):
                mark_damaged(self._data)
            elif isinstance(error, StorageError):
                self._disk.mark_failed()
            self.failed.set_result(error if isinstance(error, Exception) else StorageError(str(error)))
