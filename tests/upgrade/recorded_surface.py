"""The public surface of each release, recorded in `surface/VERSION.txt`.

`python -m tests.upgrade.recorded_surface VERSION` records a release from git history. Never edit a record by hand.
"""

import asyncio
import sys
import tempfile
from itertools import takewhile
from pathlib import Path

from .mixed_cluster import NODES, MixedCluster
from .releases import COMMITS, extract

RECORDS = Path(__file__).parent / "surface"


async def surface_of(release, cluster):
    """Start a release on an unused cluster and return the lines of its surface."""
    earlier = [RECORDS / f"{version}.txt" for version in takewhile(release.version.__ne__, COMMITS)]
    declaring = cluster.program(release, "declared_surface", *earlier)
    text, _ = await asyncio.gather(declaring, cluster.start(release, *NODES))
    await cluster.program(release, "every_type", "write:s")
    await cluster.converged()
    text += await cluster.program(release, "served_surface")
    await cluster.nodes["eu-3"].stop()
    await cluster.program(release, "every_type", "write:hinted")
    text += await cluster.program(release, "served_surface", "degraded")
    return sorted({line.rstrip() for line in text.splitlines()})


def breaks(recorded, current):
    """Return the recorded lines that the current surface no longer honors."""
    offered = dict(line.partition("\t")[::2] for line in current)
    return [
        f"{name} ({old}) is " + (f"now ({offered[name]})" if name in offered else "missing")
        for name, _, old in (line.partition("\t") for line in recorded)
        if name not in offered or not _accepts_every_call(old.split(), offered[name].split())
    ]


def _accepts_every_call(old, new):
    def names(words):
        return [word.partition("=")[0] for word in words]

    positional = names(takewhile("*".__ne__, old))
    return (
        names(new)[: len(positional)] == positional
        and all(word in (*new, *names(new), "*") for word in old)
        and all("=" in word or word in (*old, "*") for word in new)
    )


async def _recorded(version):
    with tempfile.TemporaryDirectory() as source, tempfile.TemporaryDirectory() as data:
        async with MixedCluster(Path(data)) as cluster:
            return await surface_of(extract(version, Path(source)), cluster)


if __name__ == "__main__":
    (RECORDS / f"{sys.argv[1]}.txt").write_text("\n".join(asyncio.run(_recorded(sys.argv[1]))) + "\n")
