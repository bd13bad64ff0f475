"""`Cuts`: the network partitions between the data centers of a running local cluster, as files in its directory.

`crdtkv cut` and `crdtkv heal` create a file for each pair; `crdtkv up` reads them, cuts and heals its links, and
removes the files.
"""

import asyncio
from pathlib import Path

from crdtkv.errors import InvalidRequest
from crdtkv.local.cluster import LocalCluster
from crdtkv.storage.files import make_private_directory

LOOK_EVERY_S = 0.1
WAIT_S = 5.0


class Cuts:
    """The cuts of the cluster under a directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory / "cuts"

    def prepare(self) -> None:
        """Begin without any cut; from now on `ask` is accepted."""
        make_private_directory(self._directory)
        for file in self._directory.iterdir():
            file.unlink()

    def end(self) -> None:
        """Remove all files; `ask` is not accepted any more."""
        self.prepare()
        self._directory.rmdir()

    async def ask(self, pairs: list[tuple[str, str]], is_cut: bool) -> None:
        """Request that these pairs are cut or healed, and wait until that is done.

        Raises:
            InvalidRequest: no cluster that can be cut runs there.
        """
        if not self._directory.is_dir():
            raise InvalidRequest(
                f"no cuttable cluster is running under {self._directory.parent}: start one with `crdtkv up --cuttable`"
            )
        wanted = [self._directory / ("--".join(sorted(pair)) + (".cut" if is_cut else ".heal")) for pair in pairs]
        try:
            for file in wanted:
                file.touch()
        except OSError as error:
            raise InvalidRequest(
                f"{self._directory}: {error.strerror}: run this command as the same user as `crdtkv up`"
            ) from None
        for _ in range(round(WAIT_S / LOOK_EVERY_S)):
            if not any(file.exists() for file in wanted):
                return
            await asyncio.sleep(LOOK_EVERY_S)
        left = [file for file in wanted if file.exists()]
        for file in left:
            file.unlink(missing_ok=True)
        others = ", but to the other links" if len(left) < len(wanted) else ""
        raise InvalidRequest(
            f"the change was not applied to {', '.join(file.stem for file in left)}{others}: is `crdtkv up` running "
            f"under {self._directory.parent}, with the same data centers?"
        )

    async def carry_out(self, cluster: LocalCluster) -> None:
        """Cut and heal the requested pairs until cancelled. Removing a file confirms it, so unknown pairs stay."""
        while True:
            for file in sorted(self._directory.iterdir()):
                one, _, other = file.stem.partition("--")
                if cluster.is_pair(one, other):
                    (cluster.cut if file.suffix == ".cut" else cluster.heal)(one, other)
                    file.unlink(missing_ok=True)
            await asyncio.sleep(LOOK_EVERY_S)
