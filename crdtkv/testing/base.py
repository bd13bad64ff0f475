"""`BaseCluster`: what clusters for tests have in common: their shape, their clients, and the checks of names."""

import itertools
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import Any, Self

import crdtkv.sync
from crdtkv.adapters.shared_clients import close_shared_clients
from crdtkv.config.checks import checked_config
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ClosedError, InvalidRequest
from crdtkv.inprocess.cluster import fields_of

#: Names of buckets, or their options by name, as in `datacenters.yaml`.
Buckets = Iterable[str] | Mapping[str, Mapping[str, Any]]


def config_of(datacenters: Iterable[str], nodes: int, buckets: Buckets) -> ClusterConfig:
    """Return the configuration of a cluster. Raises `InvalidRequest` or `ConfigError`."""
    for name, names in (("datacenters", datacenters), ("buckets", buckets)):
        if isinstance(names, str) or not isinstance(names, Iterable):
            raise InvalidRequest(f"{name} must be a list of names, not {names!r:.80}")
    if type(nodes) is not int or nodes < 1:
        raise InvalidRequest(f"nodes must be a positive integer, not {nodes!r:.80}")
    options = buckets if isinstance(buckets, Mapping) else {name: {} for name in buckets}
    return checked_config(fields_of(datacenters, nodes, options), "test cluster")


class BaseCluster(ABC):
    """A running cluster; `with` closes it."""

    def __init__(self, config: ClusterConfig) -> None:
        #: The names of the data centers, and those of the nodes: `eu-1`, `eu-2` and so on.
        self.datacenters = [*config.datacenters]
        self.nodes = [node.name for node in config.nodes]
        self._clients: list[crdtkv.sync.Client] = []
        self._is_closed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def url(self, datacenter: str | None = None) -> str:
        """Return the target of `connect` for a client in a data center, by default the first."""
        return self._url(self._known(self.datacenters[0] if datacenter is None else datacenter, "data center"))

    def connect(self, datacenter: str | None = None, **options: Any) -> "crdtkv.sync.Client":
        """Return a synchronous client in a data center, with the options of `connect`. It closes with the cluster."""
        client = crdtkv.sync.connect(self.url(datacenter), **options)
        self._clients.append(client)
        return client

    def cut(self, one: str, other: str) -> None:
        """Cut two data centers off from each other."""
        self._set_cut(*self._pair(one, other), True)

    def heal(self, one: str | None = None, other: str | None = None) -> None:
        """Restore the links between two data centers; without arguments, between all."""
        is_all = one is None and other is None
        for pair in itertools.combinations(self.datacenters, 2) if is_all else [(one, other)]:
            self._set_cut(*self._pair(*pair), False)

    def stop_node(self, name: str) -> None:
        """Stop a node without warning. It keeps its data."""
        self._stop_node(self._known(name, "node"))

    def start_node(self, name: str) -> None:
        """Start a stopped node, and wait until it serves."""
        self._start_node(self._known(name, "node"))

    def close(self) -> None:
        """Close the clients of `connect` and of framework adapters, stop all nodes, and delete the data."""
        if not self._is_closed:
            for datacenter in self.datacenters:
                close_shared_clients(self._url(datacenter))
            for client in self._clients:
                client.close()
            self._is_closed = True
            self._close()

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClosedError("the cluster is closed")

    def _known(self, name: str | None, kind: str) -> str:
        self._check_open()
        names = self.nodes if kind == "node" else self.datacenters
        if name is None or name not in names:
            raise InvalidRequest(f"no {kind} {name!r:.80} in the cluster: must be one of {', '.join(names)}")
        return name

    def _pair(self, one: str | None, other: str | None) -> tuple[str, str]:
        if one == other:
            raise InvalidRequest(f"name two different data centers, not {one!r:.80} twice")
        return self._known(one, "data center"), self._known(other, "data center")

    @abstractmethod
    def _url(self, datacenter: str) -> str: ...

    @abstractmethod
    def _set_cut(self, one: str, other: str, is_cut: bool) -> None: ...

    @abstractmethod
    def _stop_node(self, name: str) -> None: ...

    @abstractmethod
    def _start_node(self, name: str) -> None: ...

    @abstractmethod
    def _close(self) -> None: ...
