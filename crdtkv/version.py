"""The version of the package, which build of it runs, and the newest version of a cluster that it supports.

An operation that writes what earlier versions cannot read needs a *cluster version*. The topology document names the
one of the cluster (`ring.topology`); an operator raises it when all nodes support it (`crdtkv upgrade`).
"""

from collections.abc import Mapping
from typing import Final

from crdtkv import hashing

VERSION = "0.4.0"
#: The newest cluster version that this package supports. New clusters begin with it.
CLUSTER_VERSION: Final = 4
SEVERAL_AT_ONCE: Final = "a change of several fields or scores"
#: The operations that the first cluster version did not have, and the one that brought each.
NEEDS_CLUSTER_VERSION: Final[Mapping[str, int]] = {"touch": 2, SEVERAL_AT_ONCE: 3, "set_expiry": 3}
#: The cluster version from which on nodes send a write while they sync it. A node of an earlier version of the package
#: does not notice a power loss, and could then give the dot of such a write to another one.
SENT_WHILE_SYNCED: Final = 2
#: The cluster version from which on clients may ask for tentative writes (`wire.attempts`).
TENTATIVE_FROM: Final = 3
#: `compiled` if the modules that decide are compiled (`make wheel`), `interpreted` if Python runs their source.
BUILD = "interpreted" if hashing.__file__.endswith((".py", ".pyc")) else "compiled"


def shown_version() -> str:
    """Return both, such as `0.4.0 (interpreted)`."""
    return f"{VERSION} ({BUILD})"
