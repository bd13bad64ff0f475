"""Deliberate bugs that test the simulator's ability to find real ones.

Each is a context manager that replaces a small piece of the product. `BUGS` maps it to the number of runs within which
it is usually found; the search in `night` is more patient.
"""

from .planted_in_applying import BUGS_OF_APPLYING
from .planted_in_buckets import BUGS_OF_BUCKETS, CLASSES_OF_BUCKETS
from .planted_in_bulk import BUGS_OF_BULK, CLASSES_OF_BULK
from .planted_in_clients import BUGS_OF_CLIENTS, CLASSES_OF_CLIENTS
from .planted_in_collection import BUGS_OF_COLLECTION, CLASSES_OF_COLLECTION
from .planted_in_conditions import BUGS_OF_CONDITIONS, CLASSES_OF_CONDITIONS
from .planted_in_datacenters import BUGS_OF_DATACENTERS, CLASSES_OF_DATACENTERS
from .planted_in_digest_reads import BUGS_OF_DIGEST_READS
from .planted_in_disk_waits import BUGS_OF_DISK_WAITS
from .planted_in_geo_levels import BUGS_OF_GEO_LEVELS
from .planted_in_geo_repair import BUGS_OF_GEO_REPAIR, CLASSES_OF_GEO_REPAIR
from .planted_in_group_commit import BUGS_OF_GROUP_COMMIT
from .planted_in_guards import BUGS_OF_GUARDS, CLASSES_OF_GUARDS
from .planted_in_horizons import BUGS_OF_HORIZONS, CLASSES_OF_HORIZONS
from .planted_in_mixed_runs import BUGS_OF_MIXED_RUNS, CLASSES_OF_MIXED_RUNS
from .planted_in_nodes import BUGS_OF_NODES, CLASSES_OF_NODES
from .planted_in_placement import BUGS_OF_PLACEMENT, CLASSES_OF_PLACEMENT
from .planted_in_power_losses import BUGS_OF_POWER_LOSSES, CLASSES_OF_POWER_LOSSES
from .planted_in_repair import BUGS_OF_REPAIR, CLASSES_OF_REPAIR
from .planted_in_retries import (
    begun_after_its_time,
    fenced_offer_accepted,
    offer_kept_by_its_coordinator,
    offers_forgotten_at_a_restart,
    operations_not_kept,
    retry_done_without_asking,
    session_that_forgets_its_writes,
)
from .planted_in_ring import BUGS_OF_THE_RING, CLASSES_OF_THE_RING
from .planted_in_rollbacks import BUGS_OF_ROLLBACKS, CLASSES_OF_ROLLBACKS
from .planted_in_scans import BUGS_OF_SCANS, CLASSES_OF_SCANS
from .planted_in_shared_writes import BUGS_OF_SHARED_WRITES, CLASSES_OF_SHARED_WRITES
from .planted_in_trees import BUGS_OF_TREES
from .planted_in_types import BUGS_OF_TYPES, CLASSES_OF_TYPES
from .planted_in_watches import BUGS_OF_WATCHES, CLASSES_OF_WATCHES
from .planting import Bug

BUGS: dict[Bug, int] = {
    **BUGS_OF_NODES,
    retry_done_without_asking: 50,
    operations_not_kept: 50,
    begun_after_its_time: 200,
    fenced_offer_accepted: 200,
    offer_kept_by_its_coordinator: 200,
    offers_forgotten_at_a_restart: 200,
    session_that_forgets_its_writes: 50,
    **BUGS_OF_GROUP_COMMIT,
    **BUGS_OF_CLIENTS,
    **BUGS_OF_COLLECTION,
    **BUGS_OF_CONDITIONS,
    **BUGS_OF_GUARDS,
    **BUGS_OF_HORIZONS,
    **BUGS_OF_ROLLBACKS,
    **BUGS_OF_MIXED_RUNS,
    **BUGS_OF_APPLYING,
    **BUGS_OF_BUCKETS,
    **BUGS_OF_BULK,
    **BUGS_OF_DATACENTERS,
    **BUGS_OF_PLACEMENT,
    **BUGS_OF_THE_RING,
    **BUGS_OF_DIGEST_READS,
    **BUGS_OF_DISK_WAITS,
    **BUGS_OF_GEO_LEVELS,
    **BUGS_OF_GEO_REPAIR,
    **BUGS_OF_REPAIR,
    **BUGS_OF_POWER_LOSSES,
    **BUGS_OF_SCANS,
    **BUGS_OF_SHARED_WRITES,
    **BUGS_OF_TREES,
    **BUGS_OF_TYPES,
    **BUGS_OF_WATCHES,
}

#: The class of runs in which a bug is searched, because few others show it (`plan.fault_classes`).
CLASSES_OF: dict[Bug, str] = {
    **CLASSES_OF_NODES,
    **CLASSES_OF_BUCKETS,
    **CLASSES_OF_BULK,
    **CLASSES_OF_CLIENTS,
    **CLASSES_OF_COLLECTION,
    **CLASSES_OF_CONDITIONS,
    **CLASSES_OF_GUARDS,
    **CLASSES_OF_HORIZONS,
    **CLASSES_OF_ROLLBACKS,
    **CLASSES_OF_MIXED_RUNS,
    **CLASSES_OF_DATACENTERS,
    **CLASSES_OF_PLACEMENT,
    **CLASSES_OF_THE_RING,
    **CLASSES_OF_GEO_REPAIR,
    **CLASSES_OF_REPAIR,
    **CLASSES_OF_POWER_LOSSES,
    **CLASSES_OF_SCANS,
    **CLASSES_OF_SHARED_WRITES,
    **CLASSES_OF_TYPES,
    **CLASSES_OF_WATCHES,
    fenced_offer_accepted: "stalls",
    offer_kept_by_its_coordinator: "stalls",
}

#: These exceptions mean that a planted bug no longer fits the product, not that it was detected.
MISFITS = frozenset(("AttributeError", "NameError", "TypeError", "ImportError"))
