"""`Manifest`: one backup of a cluster: its buckets, its nodes, and the checksums of their files.

A manifest decides which files retention may delete and which paths a download writes. So it carries a checksum of its
own, and every name in it is validated.

Format 2 has `buckets`, `dropped_buckets` and each node's `incarnation`. Release 0.3.0 refuses it, so its retention,
which knows no buckets, cannot delete the last copy of one. Before cluster version 4 that release must still be able to
restore, so the same fields are written as format 1, where it ignores them.

Release 0.4.0 refuses an unknown bucket option, so `gc_grace_s` is stored beside the options.
"""

import hashlib
import json
from collections.abc import Collection
from functools import reduce
from operator import or_
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field, model_validator

from crdtkv.archive.identity import Identity
from crdtkv.archive.ledger import Ledger
from crdtkv.archive.spans import Base, base_of
from crdtkv.backup.destination import UnreadableObject
from crdtkv.config.model import BucketConfig, Name
from crdtkv.ring.catalog import GRACE

SHA256 = r"[0-9a-f]{64}"


class _Part(BaseModel):
    model_config = ConfigDict(frozen=True, allow_inf_nan=False)


class File(_Part):
    """A file of a node's store; the destination holds it under its checksum."""

    name: Annotated[str, Field(pattern=r"^[A-Za-z0-9_][A-Za-z0-9_.-]{0,99}$")]
    bytes: Annotated[int, Field(ge=0)]
    sha256: Annotated[str, Field(pattern=f"^{SHA256}$")]


class NodeCopy(_Part):
    """The checkpoint of one node."""

    node: Name
    datacenter: Name
    epoch: int
    version: str
    made_at_s: float
    files: list[File]
    incarnation: str = ""
    #: When the checkpoint began and ended, by the agreed time; since release 0.5.0.
    period_ms: tuple[int, int] | None = None
    #: That of its data center; since release 0.6.0.
    replication_factor: int = 3


class BucketCopy(_Part):
    """A bucket of the cluster. It `is_included` unless only other data centers stored it."""

    options: BucketConfig
    is_included: bool

    @model_validator(mode="before")
    @classmethod
    def _with_grace(cls, fields: Any) -> Any:
        if isinstance(fields, dict) and GRACE in fields and isinstance(fields.get("options"), dict):
            return {**fields, "options": {**fields["options"], GRACE: fields[GRACE]}}
        return fields


class Manifest(_Part):
    """A backup of `datacenters`. It `is_complete` if it has every write that a quorum in them had acknowledged."""

    format: Literal[1, 2] = 1
    name: Name
    cluster: Name
    datacenters: list[Name]
    is_complete: bool
    missing_nodes: list[Name]
    nodes: Annotated[list[NodeCopy], Field(min_length=1)]
    #: Empty if release 0.3.0 wrote the manifest.
    buckets: dict[Name, BucketCopy] = {}
    dropped_buckets: list[Name] = []
    #: Those whose copies are complete by themselves; since release 0.5.0.
    complete_datacenters: list[Name] = []
    #: Since release 0.6.0: the cluster, the buckets that a restore had rebuilt in it, and a time after the `order` of
    #: all backups that the destination had.
    origin: Identity | None = None
    restored_buckets: list[Name] | None = None
    after_ms: int = 0
    #: The `timeline_ms` of the cluster's earlier backups, which may be pruned; 0 if there were none.
    since_ms: int = 0
    #: What the destination's archives knew of replication before the first checkpoint (`spans.replication_in`).
    replicated_ms: dict[str, dict[str, int]] = {}
    #: The `size` of an `outline`; never stored.
    outlined_size: int = Field(default=0, exclude=True)

    @property
    def identity(self) -> Identity:
        """The cluster, as far as it was recorded."""
        of_nodes = (Identity(disks={node.datacenter: [node.incarnation]}) for node in self.nodes)
        return self.origin or reduce(or_, of_nodes, Identity())

    @property
    def order(self) -> tuple[int, str]:
        """Sorts backups by age, even if the clocks of all nodes were wrong."""
        return max(self.period_ms[0], self.after_ms), self.name

    @property
    def timeline_ms(self) -> int:
        """When the cluster was first backed up, as far as it was recorded."""
        return self.since_ms or self.order[0]

    @property
    def omitted_buckets(self) -> list[str]:
        """The buckets that none of `datacenters` stored."""
        return sorted(name for name, bucket in self.buckets.items() if not bucket.is_included)

    @property
    def made_at_s(self) -> float:
        """When the first checkpoint was taken."""
        return self.period_ms[0] / 1000

    @property
    def period_ms(self) -> tuple[int, int]:
        """When the first checkpoint began, and the last one ended."""
        times = [at_ms for node in self.nodes for at_ms in node.period_ms or [round(1000 * node.made_at_s)]]
        return min(times), max(times)

    @property
    def sizes(self) -> dict[str, int]:
        """The sizes of the distinct files, by checksum."""
        return {file.sha256: file.bytes for node in self.nodes for file in node.files}

    @property
    def size(self) -> int:
        """The total size of the distinct files."""
        return self.outlined_size or sum(self.sizes.values())

    def outline(self) -> "Manifest":
        """Return it without its files, which take some 20 MB of memory per terabyte."""
        nodes = [node.model_copy(update={"files": []}) for node in self.nodes]
        return self.model_copy(update={"nodes": nodes, "outlined_size": self.size})

    def as_base(self, ledger: Ledger, selected: Collection[str] = ()) -> Base | None:
        """Describe it for an archive; None unless it is complete, of the same cluster, and has the buckets (all)."""
        began_ms, holder = self.period_ms[0], ledger.datacenter
        has_buckets = holder in self.complete_datacenters if holder else not self.lacked_buckets(ledger, selected)
        is_own = self.cluster == ledger.cluster and ledger.may_follow(self.identity, began_ms)
        if is_own and self.is_complete and has_buckets and began_ms not in ledger.misdated_ms:
            return base_of(ledger, self.name, self.period_ms, self.complete_datacenters, self.replicated_ms)
        return None

    def lacked_buckets(self, ledger: Ledger, selected: Collection[str] = ()) -> list[str]:
        """Return which of some buckets (all) it lacks. Its nodes may not have heard of one that is stored elsewhere."""
        known, lacked = {name: one.options.datacenters for name, one in self.buckets.items()}, {*self.omitted_buckets}
        for name, state in ledger.buckets_at(0, self.period_ms[0]).items():
            placed = state.options["datacenters"] if state.options else None
            if placed and {*placed}.isdisjoint(self.complete_datacenters) and {*placed} != {*(known.get(name) or ())}:
                lacked.add(name)
        return sorted(lacked.intersection(selected or lacked))

    def to_json(self) -> bytes:
        """Return the stored form."""
        fields = self.model_dump()
        for bucket in fields["buckets"].values():
            if (grace_s := bucket["options"].pop(GRACE)) is not None:
                bucket[GRACE] = grace_s
        return json.dumps({**fields, "sha256": _checksum(fields)}).encode()

    @classmethod
    def from_json(cls, stored: bytes, source: str) -> "Manifest":
        """Read the stored form; `source` names it in errors.

        Raises:
            UnreadableObject: it is damaged, or of a later format.
        """
        try:
            fields = json.loads(stored)
            if isinstance(fields, dict) and fields.pop("sha256", None) == _checksum(fields):
                return cls.model_validate(fields)
        except (ValueError, RecursionError):
            pass
        raise UnreadableObject(f"{source}: the manifest is damaged, or was written by a later version of crdtkv")


def _checksum(fields: dict[str, Any]) -> str:
    return hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()
