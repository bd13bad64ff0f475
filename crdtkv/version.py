"""The version of the package, which build of it runs, and the newest version of a cluster that it supports.

`features` says what each cluster version enables.
"""

from typing import Final

from crdtkv import hashing

VERSION = "0.6.0"
#: The newest cluster version that this package supports. New clusters begin with it.
CLUSTER_VERSION: Final = 6
#: `compiled` if the modules that decide are compiled (`make wheel`), `interpreted` if Python runs their source.
BUILD = "interpreted" if hashing.__file__.endswith((".py", ".pyc")) else "compiled"


def shown_version() -> str:
    """Return both, such as `0.6.0 (interpreted)`."""
    return f"{VERSION} ({BUILD})"
