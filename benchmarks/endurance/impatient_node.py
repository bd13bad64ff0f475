"""`crdtkv`, with a tombstone grace period below the minimum that a configuration file accepts.

At that minimum, 900 s, a tombstone of two data centers lives for more than an hour. The minimum covers requests with
the longest possible timeout. Those of the soak run end within `TIMEOUT_S`, so a shorter period is safe there.
"""

from pathlib import Path

from crdtkv.config import loader
from crdtkv.config.model import ClusterConfig

TIMEOUT_S = 10.0
GRACE_S = 3 * TIMEOUT_S


def main() -> None:
    """Run the command line with `GRACE_S` in every configuration that it loads."""
    load = loader.load

    def shortened(path: str | Path) -> ClusterConfig:
        config = load(path)
        return config.model_copy(update={"collection": config.collection.model_copy(update={"gc_grace_s": GRACE_S})})

    loader.load = shortened
    from crdtkv.cli.app import main as crdtkv  # late, because its modules import `load` by name

    crdtkv()


if __name__ == "__main__":
    main()
