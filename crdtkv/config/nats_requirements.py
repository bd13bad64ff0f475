"""What a NATS server must provide. Nodes and `doctor` apply these rules to what a server says about itself."""

import math
from typing import Any

from crdtkv.errors import BusError

MIN_VERSION = (2, 14, 3)
#: The `max_payload` that the manual recommends, in MiB.
PAYLOAD_MIB = 8


def check_limits(url: str, version: tuple[int, ...], max_payload: int, payload_bytes: int) -> None:
    """Raise `BusError` if a server is too old, or does not take the largest message."""
    if version < MIN_VERSION:
        found, needed = (".".join(map(str, one)) for one in (version, MIN_VERSION))
        raise BusError(f"{url}: nats-server {found} can lose streams: upgrade to {needed} or newer")
    if max_payload < payload_bytes:
        mib = max(PAYLOAD_MIB, math.ceil(payload_bytes / 2**20))
        raise BusError(
            f"{url}: max_payload is {max_payload}: set 'max_payload: {mib}MB' for the server and the account"
        )


def check_storage(server: str, figures: Any) -> dict[str, Any]:
    """Return the JetStream settings in a server's `/varz`; raise `BusError` if they are unsafe."""
    settings = _inside(_inside(figures, "jetstream"), "config")
    if not settings:
        raise BusError(f"{server}: JetStream is off: add 'jetstream {{ store_dir: …, sync_interval: always }}'")
    if not settings.get("sync_always"):
        raise BusError(
            f"{server}: acknowledges before it has fsynced: set 'sync_interval: always' in 'jetstream {{ }}'"
        )
    return settings


def _inside(document: Any, name: str) -> dict[str, Any]:
    found = document.get(name) if isinstance(document, dict) else None
    return found if isinstance(found, dict) else {}
