"""`assemble`: builds the parts of a node, from the ground up, and passes each the few others that it needs."""

from dataclasses import dataclass
from random import Random

from crdtkv.config.model import ClusterConfig
from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.attempts.attempt_fences import AttemptFences
from crdtkv.node.attempts.attempt_service import AttemptService
from crdtkv.node.attempts.earlier_tries import EarlierTries
from crdtkv.node.attempts.open_offers import OpenOffers
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.conditional.acceptor import Acceptor
from crdtkv.node.conditional.guarded_writes import GuardedWrites
from crdtkv.node.conditional.inheritance import Inheritance
from crdtkv.node.conditional.proposer import Proposer
from crdtkv.node.conditional.requests import ConditionalRequests, Fetching
from crdtkv.node.conditional.service import ConditionalService
from crdtkv.node.enrollment.awaited_fills import AwaitedFills
from crdtkv.node.enrollment.continuity import Continuity
from crdtkv.node.enrollment.datacenter_life import DatacenterLife
from crdtkv.node.enrollment.enrollment import Disk, Enrollment
from crdtkv.node.enrollment.lost_shards import LostShards
from crdtkv.node.enrollment.power_loss import PowerLoss
from crdtkv.node.enrollment.reboot import Reboot
from crdtkv.node.enrollment.remote_witnesses import RemoteWitnesses
from crdtkv.node.geo_replication.anti_entropy import GeoAntiEntropy
from crdtkv.node.geo_replication.archive_feed import ArchiveFeed
from crdtkv.node.geo_replication.inbox import Inbox
from crdtkv.node.geo_replication.lost_outboxes import LostOutboxes
from crdtkv.node.geo_replication.replication import ENVELOPE_BYTES, GeoReplication
from crdtkv.node.geo_rpc.applying import Applier
from crdtkv.node.geo_rpc.bus_link import AllNodes, BusLink
from crdtkv.node.geo_rpc.changes import DatacenterChanges
from crdtkv.node.geo_rpc.clock_exchange import ClockExchange
from crdtkv.node.geo_rpc.remote_calls import RemoteQuorums
from crdtkv.node.geo_rpc.remote_forwarding import RemoteForwarding
from crdtkv.node.geo_rpc.remote_service import RemoteService
from crdtkv.node.geo_rpc.restoring import Restoring
from crdtkv.node.handoff.hint_delivery import HintDelivery
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import CallTable
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.events import Now
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.kernel.step import Step
from crdtkv.node.membership.load_meter import LoadMeter
from crdtkv.node.membership.membership import Membership
from crdtkv.node.membership.ring_follower import RingFollower
from crdtkv.node.ownership.absent_nodes import AbsentNodes
from crdtkv.node.ownership.bootstrap import Bootstrap
from crdtkv.node.ownership.bucket_changes import BucketChanges
from crdtkv.node.ownership.bucket_follower import BucketFollower, Purge, follow_declarations
from crdtkv.node.ownership.catalog_exchange import CatalogExchange, Newcomers
from crdtkv.node.ownership.cleanup import Cleanup
from crdtkv.node.ownership.ring_requests import RingRequests
from crdtkv.node.ownership.room_check import RoomCheck
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.read.background_read_repair import BackgroundReadRepair
from crdtkv.node.read.coordinator import Coordinator
from crdtkv.node.read.digest_reading import DigestReads
from crdtkv.node.read.forgotten import Forgotten
from crdtkv.node.read.pages import Pages
from crdtkv.node.read.replica_reads import ReplicaReads
from crdtkv.node.read.staleness_reports import StalenessReports
from crdtkv.node.repair.anti_entropy import AntiEntropy
from crdtkv.node.repair.comparisons import Comparisons
from crdtkv.node.repair.shard_pages import ShardPages
from crdtkv.node.repair.tree_comparison import TreeComparison
from crdtkv.node.replica.bucket_layout import BucketLayout
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.node.replica.disk_gate import DiskGate, Preread
from crdtkv.node.replica.entry_limits import EntryLimits
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.replica.key_index import KeyIndex
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.own_answers import OwnAnswers
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.node.replica.summaries import Summaries
from crdtkv.node.requests.bucket_traffic import BucketTraffic
from crdtkv.node.requests.hot_keys import HotKeys
from crdtkv.node.requests.router import RequestRouter
from crdtkv.node.rights.rights import Rights
from crdtkv.node.tombstone_gc.batch import CollectorParts
from crdtkv.node.tombstone_gc.collection import Collection
from crdtkv.node.tombstone_gc.discarding import Discarding
from crdtkv.node.tombstone_gc.lost_fence import LostFence
from crdtkv.node.tombstone_gc.old_copy import OldCopy
from crdtkv.node.tombstone_gc.requeueing import Requeueing
from crdtkv.node.tombstone_gc.stability import Stability
from crdtkv.node.tombstone_gc.upkeep.batches import Upkeep
from crdtkv.node.tombstone_gc.upkeep.leftover_search import LeftoverSearch
from crdtkv.node.tombstone_gc.upkeep.rules import Rules
from crdtkv.node.watch.compared_times import ComparedTimes
from crdtkv.node.watch.watching import Watching
from crdtkv.node.write.mutation_flow import MutationFlow
from crdtkv.node.write.offers import Offers
from crdtkv.node.write.replica_writes import ReplicaWrites
from crdtkv.node.write.replication import Replication
from crdtkv.node.write.turns import Turns
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import Topology
from crdtkv.storage.gauge import Gauge
from crdtkv.storage.patching import PatchingStore
from crdtkv.storage.store import Store


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """The settings of a node at its start.

    `topology` is the last known document, `starts` counts the starts including this one. `is_checked` says that the
    host has verified that no other node remembers a later start, `is_replacement` that this disk replaces an earlier
    one of this node (`storage.identity`). `run` is a random id of this process; a host whose disks can be restored must
    give one (`storage.positions`), and say whether it `is_rebooted` (`storage.start_check`).
    """

    config: ClusterConfig
    datacenter: str
    node: str
    topology: Topology
    incarnation: int
    starts: int = 1
    is_checked: bool = True
    is_replacement: bool = False
    run: int | None = None
    is_rebooted: bool = False


@dataclass(frozen=True, slots=True)
class Parts:
    """The parts of one node. `scheduled` are those with `run_due` and `next_timer`, in the order in which they run."""

    kernel: Kernel
    keys: KeyCheck
    replica: Replica
    gate: DiskGate
    summaries: Summaries
    marks: ComparisonMarks
    outbox: Outbox
    anti_entropy: AntiEntropy
    hints: Hints
    local: LocalCopy
    load: LoadMeter
    ring: RingFollower
    membership: Membership
    selector: ReplicaSelector
    quorum_calls: QuorumCalls
    digest_reads: DigestReads
    replica_reads: ReplicaReads
    replica_writes: ReplicaWrites
    attempts: AttemptService
    own_answers: OwnAnswers
    offers: Offers
    bus: BusLink
    all_nodes: AllNodes
    clocks: ClockExchange
    remote_service: RemoteService
    restoring: Restoring
    pages: ShardPages
    remote_forwarding: RemoteForwarding
    datacenter_changes: DatacenterChanges
    datacenter_life: DatacenterLife
    rights: Rights
    coordinator: Coordinator
    mutation_flow: MutationFlow
    conditional: ConditionalService
    conditional_requests: ConditionalRequests
    inheritance: Inheritance
    hot_keys: HotKeys
    traffic: BucketTraffic
    geo: GeoReplication
    inbox: Inbox
    archive_feed: ArchiveFeed
    geo_anti_entropy: GeoAntiEntropy
    fence: CollectionFence
    horizons: Horizons
    forgotten: Forgotten
    old_copy: OldCopy
    collection: Collection
    upkeep: Rules
    leftover_search: LeftoverSearch
    continuity: Continuity
    enrollment: Enrollment
    bootstrap: Bootstrap
    cleanup: Cleanup
    ring_requests: RingRequests
    room: RoomCheck
    catalog_exchange: CatalogExchange
    bucket_changes: BucketChanges
    staleness: StalenessReports
    watching: Watching
    scheduled: tuple[Scheduled, ...]


def assemble(  # noqa: PLR0915
    settings: NodeSettings, host_store: Store, random: Random, now: Now, gauge: Gauge | None
) -> Parts:
    """Build the parts of a node on the content of its store."""
    config, name, datacenter = settings.config, settings.node, settings.datacenter
    here = config.find_node(name)
    assert here is not None
    budget = config.storage.budget
    store = PatchingStore(
        host_store, config.limits.whole_entry_bytes, gauge, budget.patched_bytes, budget.read_ahead_bytes
    )
    calls_max = min(config.limits.calls_in_flight_max, budget.calls)

    configured = [config.description_of(peer, datacenter) for peer in config.peers_of(datacenter)]
    cluster = ClusterView(name, datacenter, HashRing(settings.topology), configured)
    layout = BucketLayout(cluster, store, config)
    keys = KeyCheck(frozenset(cluster.buckets), cluster.shards, lambda: not cluster.may.vouch)
    step = Step(now, config.limits.slow_request_ms / 1000, budget)
    kernel = Kernel(cluster, step, CallTable(random.getrandbits(40), budget.lingering_bytes, step.contain))
    peers = [*cluster.peers]
    newcomers = Newcomers(cluster, store)
    marks = ComparisonMarks(store, peers)
    outbox = Outbox(store, marks, config.geo.outbox_max, now.monotonic_s, cluster.receivers, budget.outbox_bytes)
    forest = MerkleForest(settings.topology.partitions)
    summaries = Summaries(cluster, store, forest, settings.incarnation)
    entries = StoredEntries(
        kernel,
        store,
        forest,
        KeyIndex(kernel, store),
        summaries.tombstones,
        EntryLimits(config.limits),
        config.storage.sized.entry_cache_mib,
        min(config.limits.watch_log_keys, budget.watch_log_keys),
    )
    held = HeldShards(cluster, store, summaries.regrouped)
    replica = Replica(kernel, store, entries, held, outbox, settings.incarnation, random, config.limits)
    if settings.is_checked:  # otherwise the disk may be a copy from before other nodes joined
        replica.write_actor.is_sole = lambda: cluster.is_sole and cluster.features.shared_actors
    gate = DiskGate(kernel, store, entries)
    operations = Operations(kernel, store)
    comparison = TreeComparison(kernel, replica, store, keys, forest, held)
    follow_declarations(cluster, store, cluster.buckets, marks, held)
    anti_entropy = AntiEntropy(kernel, replica, store, comparison, config.repair)
    hints_max = min(config.handoff.hints_max, budget.hints)
    hints = Hints(store, hints_max, config.handoff.hints_max_mib * 1024 * 1024, now.monotonic_s)
    local = LocalCopy(kernel, replica, hints, random)
    attempt_fences = AttemptFences(kernel, store)
    open_offers = OpenOffers(kernel, store, keys, replica.write_actor, attempt_fences)
    attempts = AttemptService(kernel, local, operations, attempt_fences, open_offers, store, keys)
    own_answers = OwnAnswers(kernel, entries.commits)
    offers = Offers(kernel, replica, local, operations, open_offers, own_answers, calls_max)
    fence = CollectionFence(store, bool(peers))
    bus = BusLink(kernel, fence)
    catalog_exchange = CatalogExchange(kernel, bus, newcomers)
    has_catalog = catalog_exchange.catch_up_with
    datacenter_changes = DatacenterChanges(kernel, store, marks)
    fills = AwaitedFills(kernel.cluster, marks, bus)
    datacenter_life = DatacenterLife(kernel, store, marks, datacenter_changes, has_catalog, fills)
    all_nodes = AllNodes(kernel, bus)
    horizons = Horizons(kernel, store, config.collection.gc_grace_s)
    has_strays = hints.has_entries or bool(held.leftover)
    acceptor = Acceptor(kernel, store, replica, keys, operations, attempt_fences)
    discarding = Discarding(kernel, replica, hints, outbox, acceptor.discard)
    old_copy = OldCopy(kernel, replica, horizons, fence, all_nodes, discarding, not marks.started_empty, has_strays)
    reboot = Reboot(kernel, store, replica.write_actor, random, settings.is_rebooted)
    witnesses = RemoteWitnesses(kernel, bus)
    continuity = Continuity(kernel, replica, store, settings.run, config.collection.gc_grace_s, reboot, witnesses)
    enrollment = Enrollment(
        kernel,
        replica,
        store,
        anti_entropy,
        marks,
        fence,
        Disk(settings.is_checked, settings.is_replacement),
        (here[1].host, here[1].port),
        continuity,
        LostShards(kernel, bus, has_catalog, (settings.run or 0) >> 1),
        old_copy,
    )
    load = LoadMeter(kernel)
    membership = Membership(
        kernel,
        settings.starts,
        settings.incarnation,
        random,
        config.gossip,
        load.read,
        LostOutboxes(kernel, store, marks).incarnation_seen,
        enrollment.remembered,
    )
    selector = ReplicaSelector(kernel, random, membership.load_of)
    quorum_calls = QuorumCalls(kernel, local, selector)
    digest_reads = DigestReads(kernel, local, selector, quorum_calls.hedging)
    replication = Replication(kernel, replica, local)
    applier = Applier(kernel, replica, quorum_calls)
    remote_service = RemoteService(kernel, bus, keys, applier, quorum_calls, calls_max)
    entry_bytes_max = config.limits.message_bytes - ENVELOPE_BYTES
    feed = ArchiveFeed(kernel, replica, outbox, marks, random, config.all_buckets)
    geo = GeoReplication(kernel, replica, outbox, fence, config.geo.batch_max, entry_bytes_max, Preread(gate), feed)
    inbox = Inbox(kernel, replica, fence, store, keys, applier)
    geo_anti_entropy = GeoAntiEntropy(
        kernel, replica, store, comparison, applier, anti_entropy, marks, bus, config.geo, entry_bytes_max, has_catalog
    )
    clocks = ClockExchange(kernel, bus, all_nodes, config.gossip.interval_s)
    rights = Rights(kernel, replica, keys, quorum_calls)
    bootstrap = Bootstrap(kernel, anti_entropy, marks)
    cleanup = Cleanup(kernel, replica, comparison, held, rights, outbox, hints)
    elsewhere = RemoteQuorums(kernel, bus)
    remote_forwarding = RemoteForwarding(kernel, bus, operations)
    router = RequestRouter(kernel, keys, selector, operations, remote_forwarding, entries, calls_max)
    proposer = Proposer(kernel, replica, local, keys, acceptor, own_answers, random, calls_max)
    conditional = ConditionalService(kernel, acceptor, proposer, random)
    stability = Stability(kernel, replica, hints, outbox, held, acceptor.open, fence, horizons, old_copy, bus)
    collector_parts = CollectorParts(kernel, replica, keys, gate, horizons, stability, quorum_calls)
    collection = Collection(collector_parts, fence, old_copy, bus, config.collection)
    comparisons = Comparisons(cluster, comparison.bookmarks, geo_anti_entropy.bookmarks)
    compared_times = ComparedTimes(kernel, entries, comparisons, horizons)
    staleness = StalenessReports(kernel, entries, hints, outbox, membership, bus)
    watching = Watching(kernel, replica, store, keys, random, gate, horizons, compared_times)
    followers = [summaries.follow, collection.follow, old_copy.follow, catalog_exchange.follow, watching.follow]
    buckets = BucketFollower(kernel, store, layout, keys, held, anti_entropy, marks, outbox, hints, followers)
    ring = RingFollower(
        kernel,
        store,
        lambda: replica.incarnation,
        buckets.follow,
        (marks.follow, outbox.follow, fence.follow, geo_anti_entropy.follow),
    )
    room = RoomCheck(kernel)
    bucket_changes = BucketChanges(
        kernel, store, layout, catalog_exchange, marks, held, hints, room, ring.announce, lambda: acceptor.highest
    )
    batches = Upkeep(kernel, replica, keys, gate, quorum_calls, comparisons, acceptor.open)
    upkeep = Rules(kernel, replica, batches, collection.hint_search)
    leftover_search = LeftoverSearch(kernel, store, upkeep.leftovers, horizons, config.storage.erase_within_s)
    fetching, turns = Fetching(kernel, keys, bus, applier), Turns(kernel)
    mutation_flow = MutationFlow(
        kernel,
        router,
        replica,
        local,
        quorum_calls,
        replication,
        EarlierTries(kernel, local, operations, attempts, quorum_calls, own_answers),
        offers,
        rights,
        elsewhere,
        cluster.ttls_ms,
        proposer.has_round,
        proposer.postpone,
        turns,
        GuardedWrites(kernel, router, local, operations, remote_forwarding, fetching, turns).forwards,
    )
    return Parts(
        kernel=kernel,
        keys=keys,
        replica=replica,
        gate=gate,
        summaries=summaries,
        marks=marks,
        outbox=outbox,
        anti_entropy=anti_entropy,
        hints=hints,
        local=local,
        load=load,
        ring=ring,
        membership=membership,
        selector=selector,
        quorum_calls=quorum_calls,
        digest_reads=digest_reads,
        replica_reads=ReplicaReads(kernel, local, store, entries, keys),
        replica_writes=ReplicaWrites(kernel, replica, local, operations, attempts, keys, forest),
        attempts=attempts,
        own_answers=own_answers,
        offers=offers,
        bus=bus,
        all_nodes=all_nodes,
        clocks=clocks,
        remote_service=remote_service,
        restoring=Restoring(kernel, replica, keys, applier, comparison.pages, calls_max),
        pages=ShardPages(kernel, store, entries.commits, comparison.trees, comparison.queue.job),
        remote_forwarding=remote_forwarding,
        datacenter_changes=datacenter_changes,
        datacenter_life=datacenter_life,
        rights=rights,
        coordinator=Coordinator(
            kernel,
            replica,
            router,
            quorum_calls,
            digest_reads,
            Pages(kernel, store, entries, gate, quorum_calls),
            elsewhere,
            BackgroundReadRepair(kernel, keys, quorum_calls, random, config.repair.read_share, calls_max),
        ),
        mutation_flow=mutation_flow,
        conditional=conditional,
        conditional_requests=ConditionalRequests(kernel, router, local, remote_forwarding, proposer, fetching),
        inheritance=Inheritance(kernel, acceptor),
        hot_keys=HotKeys(kernel.step, keys),
        traffic=BucketTraffic(cluster),
        geo=geo,
        inbox=inbox,
        archive_feed=feed,
        geo_anti_entropy=geo_anti_entropy,
        fence=fence,
        horizons=horizons,
        forgotten=Forgotten(kernel, bus, keys, entries, hints, acceptor.open, horizons),
        old_copy=old_copy,
        collection=collection,
        upkeep=upkeep,
        leftover_search=leftover_search,
        continuity=continuity,
        enrollment=enrollment,
        bootstrap=bootstrap,
        cleanup=cleanup,
        ring_requests=RingRequests(kernel),
        room=room,
        catalog_exchange=catalog_exchange,
        bucket_changes=bucket_changes,
        staleness=staleness,
        watching=watching,
        scheduled=(
            clocks,
            inbox,
            own_answers,
            offers,
            mutation_flow.adds,
            # Early: what the requests of this step have begun is sent before a replica can be found lost.
            digest_reads,
            replication,
            conditional,
            old_copy,
            enrollment,
            PowerLoss(kernel, store, anti_entropy, operations),
            anti_entropy,
            bootstrap,
            cleanup,
            Purge(kernel, replica, store, buckets),
            bucket_changes,
            datacenter_life,
            catalog_exchange,
            AbsentNodes(kernel, membership, room, config.membership.remove_after_s),
            HintDelivery(kernel, replica, hints, local, anti_entropy, keys, config.handoff, Preread(gate)),
            collection,
            upkeep,
            leftover_search,
            LostFence(kernel, all_nodes, fence, old_copy),
            membership,
            rights,
            # Again, for the writes that have begun since.
            mutation_flow.adds,
            digest_reads,
            replication,
            geo_anti_entropy,
            geo,
            staleness,
            compared_times,
            watching,
            entries.index,
            Requeueing(kernel, store, entries, horizons.settle_s / 3),
            attempt_fences,
            # Behind all that may note one, so that the records of a step are written in it.
            operations,
            # Last, because no offer may be made after the note of the step's offers.
            open_offers,
        ),
    )
