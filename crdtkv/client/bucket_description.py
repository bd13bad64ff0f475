"""`BucketDescription`: a bucket as the cluster defines it."""

from dataclasses import dataclass
from typing import Any, TypedDict

from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.ring.catalog import GRACE, OPTIONS, without_unset_grace


class BucketOptions(TypedDict, total=False):
    """The keyword arguments of `create_bucket` and `alter_bucket`, for type checkers."""

    consistency: ConsistencyLevel | str
    ttl_s: float
    datacenters: list[str] | None
    replication_factor: int | None
    elsewhere: str
    conditional_datacenter: str | None
    gc_grace_s: float | None


@dataclass(frozen=True, slots=True)
class BucketDescription:
    """A bucket's options, named as in `datacenters.yaml`, and its state.

    A bucket `is_managed` once it has been created or altered on the running cluster; until then the configuration file
    defines it. `version` grows with each change, and `generation` counts the drops of its name. `served_by` are the
    data centers that answer requests for it now. `pending` says what the last change still waits for, and is empty
    when that is complete.
    """

    name: str
    consistency: str
    ttl_s: float
    datacenters: list[str] | None
    replication_factor: int | None
    elsewhere: str
    conditional_datacenter: str | None
    is_managed: bool
    version: int
    generation: int
    served_by: list[str]
    pending: list[str]
    gc_grace_s: float | None = None

    @property
    def options(self) -> dict[str, Any]:
        """The options as keyword arguments of `create_bucket`; `gc_grace_s` only if it is set."""
        return without_unset_grace({name: getattr(self, name) for name in (*OPTIONS, GRACE)})
