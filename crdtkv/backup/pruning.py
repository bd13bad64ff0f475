"""`Pruning`: applies a retention to a destination.

Ages are measured from the earliest of three readings: this machine's clock, the time of the newest data, and the
destination's time of its newest object. A fast clock therefore deletes nothing early, and backups do not age while no
new data arrives.
"""

from collections.abc import Callable, Iterable
from operator import add

from crdtkv.backup.archive_objects import archives_at, ledgers_at
from crdtkv.backup.archive_pruning import prune
from crdtkv.backup.emptied import emptied_in
from crdtkv.backup.recovery import Recoverable, recoverable_in
from crdtkv.backup.repository import ARCHIVES, MANIFESTS, Repository, Swept
from crdtkv.backup.retention import Retention
from crdtkv.backup.timelines import timelines_of


class Pruning:
    """The backups that have `expired`, and the `last_copies` with what they preserve. Raises `StorageError`."""

    def __init__(self, repository: Repository, retention: Retention, own_s: float, made: str = "") -> None:
        """Plan it. After a backup was `made`, spare the clusters of the same name that run beside its own."""
        destination = repository.destination
        manifests, ledgers = repository.finished(), ledgers_at(destination)
        timelines = timelines_of(manifests, [*ledgers.values()])
        objects = [one for folder in (MANIFESTS, ARCHIVES) for one in destination.listing(folder).values()]
        newest_s = max([line.last_ms / 1000 for line in timelines], default=0)
        now_s = min(own_s, newest_s, max([one.written_at_s for one in objects], default=0))
        expired, self.last_copies = retention.expired(timelines, now_s)
        for before, buckets in (one for line in timelines for one in emptied_in(line, timelines)):
            if before.name in expired:
                self.last_copies[before.name] = f"bucket {', '.join(buckets)} from before its disks were replaced"
        needed, found = {*self.last_copies}, recoverable_in(ledgers, manifests)
        for own in [line for line in timelines if any(one.name == made for one in line.backups)]:
            beside = [line for line in timelines if line.cluster == own.cluster and not own.takes_over(line)]
            needed.update(one.name for line in beside for one in line.backups)
        #: By archive: the backups whose changes can go. Those of a former set of data centers stay without limit.
        self.superseded: dict[str, set[str]] = {}
        for archive in ledgers:
            bases = [one for one in reversed(found) if one.archive is archive]
            if retention.days:
                needed.update(_serving(bases, 1000 * (now_s - retention.days * 86_400)))
            self.superseded[archive.name] = {
                one.base.name
                for newer, one in enumerate(bases)
                if one.base.name not in needed and not retention.keeps(newer, now_s - one.base.began_ms / 1000)
            }
        self.expired = [name for name in expired if name not in needed]


def delete(
    repository: Repository,
    names: Iterable[str],
    pruning: Pruning | None = None,
    progress: Callable[[int], None] = lambda _: None,
) -> Swept:
    """Delete backups, and then all files and changes that are not needed; `progress` gets counts of objects."""
    for name in names:
        repository.forget(name)
    swept = repository.sweep(progress)
    for archive in archives_at(repository.destination):
        superseded = pruning.superseded.get(archive.name, ()) if pruning else ()
        needed = [one for one in repository.finished() if one.name not in superseded]
        swept = Swept(*map(add, swept, prune(archive, needed, progress)))
    return swept


def _serving(newest_first: list[Recoverable], from_ms: float) -> Iterable[str]:
    """Yield the backups of one archive that the times since `from_ms` are recovered from; the last one is older."""
    for one in newest_first:
        if one.spans and one.spans[-1].last_ms >= from_ms:
            yield one.base.name
            if one.base.ended_ms <= from_ms:
                return
