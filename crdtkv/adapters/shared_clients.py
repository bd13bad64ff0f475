"""One client per process and configuration, for frameworks that create a backend per thread, request or result."""

from typing import Any

import crdtkv
import crdtkv.sync
from crdtkv.client.targets import Target
from crdtkv.sync.mirror import lazy_client

_clients: dict[tuple[str, str], "crdtkv.sync.Client"] = {}


def shared_client(target: Target, **options: Any) -> "crdtkv.sync.Client":
    """Return the client for these arguments of `connect`. It connects on first use."""
    settings = repr(target), repr(sorted(options.items()))  # lists are not hashable
    if settings not in _clients:
        _clients.setdefault(settings, lazy_client(crdtkv.connect(target, **options)))
    return _clients[settings]


def close_shared_clients(target: Target) -> None:
    """Close and forget the clients for a target whose cluster is gone."""
    for settings in [settings for settings in _clients if settings[0] == repr(target)]:
        _clients.pop(settings).close()
