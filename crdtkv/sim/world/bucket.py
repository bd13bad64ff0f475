"""A simulated topology bucket: one document with compare-and-set by revision, which can be wiped or set back."""

from collections.abc import Callable

from crdtkv.ring.topology import Topology


class TopologyBucket:
    """The document of one data center, as parsed from its bytes; it keeps every version, for `rewind`."""

    def __init__(self) -> None:
        self._versions: list[Topology] = []
        self._lost = 0
        self._starts: dict[str, int] = {}
        self.positions: dict[str, bytes] = {}

    @property
    def revision(self) -> int:
        """The revision of the document; no number is used twice."""
        return self._lost + len(self._versions)

    def read(self) -> tuple[Topology | None, int]:
        """Return the document, None if there is none, and its revision."""
        return (self._versions[-1] if self._versions else None), self.revision

    def write(self, topology: Topology, revision: int) -> bool:
        """Replace the document if it still has that revision."""
        if revision != self.revision:
            return False
        self._versions.append(Topology.from_json(topology.to_json()))
        return True

    def starts_of(self, node: str) -> int:
        """Return the highest number of a node's start that was noted, 0 if none."""
        return self._starts.get(node, 0)

    def note_start(self, node: str, starts: int) -> None:
        """Note the number of a node's start."""
        self._starts[node] = max(self.starts_of(node), starts)

    def snapshot(self) -> Callable[[], None]:
        """Copy the content; return a function that puts it back, once."""
        kept = [*self._versions], dict(self._starts), dict(self.positions)

        def restore() -> None:
            self.wipe()
            self._versions, self._starts, self.positions = kept

        return restore

    def wipe(self) -> None:
        """Lose the document."""
        self._lost += len(self._versions) + 1
        self._versions = []
        self._starts = {}
        self.positions = {}

    def rewind(self) -> None:
        """Lose the last change."""
        if self._versions:
            self._versions.pop()
            self._lost += 2
