"""The number of files and connections this process may open, and whether it is enough for the configuration.

A node without file descriptors can neither accept a connection nor open a table of its store. So the soft limit is
raised to the hard one at the start, and clients get only the places that remain after everything else: the store's
tables, links to nodes, NATS, HTTP, connections before their handshake. The store gets most of what clients leave,
because a large one has thousands of files, and opening one takes several reads.
"""

import logging
import resource

from crdtkv.admin.http import CONNECTIONS_MAX as HTTP_CONNECTIONS_MAX
from crdtkv.errors import ConfigError
from crdtkv.server.client_links import HALF_OPEN_MAX
from crdtkv.storage.rocks_options import OPEN_FILES_MAX, OPEN_FILES_MIN, OTHER_FILES

#: NATS of all data centers, the listening ports, logs, files of the interpreter, and the places of operators.
_SPARE = 64
#: With fewer places for clients a node is of no use.
PLACES_MIN = 16

log = logging.getLogger("crdtkv.node")


def places_for_clients(connections_max: int, nodes: int) -> int:
    """Raise the limit of open files as far as possible; return how many clients may connect.

    The result is `connections_max`, or less, with a warning.

    Raises:
        ConfigError: there is hardly any place.
    """
    allowed = _raise_limit()
    others = _needed_without_clients(nodes)
    if allowed is None or allowed >= others + connections_max:
        return connections_max
    places = allowed - others
    advice = (
        f"the open file limit is {allowed}, but limits.connections_max = {connections_max} needs "
        f"{others + connections_max}: raise the limit (`ulimit -Hn`, LimitNOFILE=)"
    )
    if places < min(PLACES_MIN, connections_max):
        raise ConfigError(advice)
    log.warning("%s; until then %d clients may connect", advice, places)
    return places


def files_for_store(connections_max: int, nodes: int) -> int:
    """Raise the limit of open files as far as possible; return how many tables and blob files may stay open."""
    allowed = _raise_limit()
    if allowed is None:
        return OPEN_FILES_MAX
    left = max(allowed - _needed_without_clients(nodes) - connections_max, 0)
    return min(OPEN_FILES_MIN + left * 3 // 4, OPEN_FILES_MAX)  # the rest is for backups


def files_for_each(stores: int) -> int:
    """Raise the limit of open files as far as possible; return how many each store of a backup may keep open."""
    allowed = _raise_limit()
    # Half stays for connections, and for the files that iterators hold beyond the store's own limit.
    return OPEN_FILES_MIN if allowed is None else min(allowed // (2 * stores), OPEN_FILES_MIN)


def _needed_without_clients(nodes: int) -> int:
    return OPEN_FILES_MIN + OTHER_FILES + HALF_OPEN_MAX + HTTP_CONNECTIONS_MAX + 2 * nodes + _SPARE


def _raise_limit() -> int | None:
    """Return how many files may be open now, None if there is no limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return None if hard == resource.RLIM_INFINITY else hard
