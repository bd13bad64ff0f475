"""The shapes and weathers of fault classes: each function changes one that was drawn at large."""

from dataclasses import replace
from random import Random

from crdtkv.sim.plan.shape import COMPARES_S, Shape, Weather


def three_replicas(random: Random, shape: Shape) -> Shape:
    """Give keys three replicas, on few nodes and partitions."""
    return replace(shape, nodes=random.choice((3, 3, 4)), replication_factor=3, partitions=random.choice((1, 2, 2, 8)))


def few_replicas_of_many(random: Random, shape: Shape) -> Shape:
    """Leave some nodes without a replica of a key, so that they can be fallback replicas."""
    factor = random.choice((1, 2, 2, 3))
    hints_max = random.choice((100_000, 100_000, 100_000, 2))
    return replace(shape, nodes=random.choice((factor + 1, factor + 2)), replication_factor=factor, hints_max=hints_max)


def one_datacenter(random: Random, shape: Shape) -> Shape:
    """Use one data center with three replicas."""
    return replace(three_replicas(random, shape), datacenters=1, nodes=random.choice((3, 4, 4, 5)))


def several_datacenters(random: Random, shape: Shape) -> Shape:
    """Use several small data centers."""
    return replace(shape, datacenters=random.choice((2, 3)), nodes=random.choice((1, 2, 3, 3)))


def spare_nodes(random: Random, shape: Shape) -> Shape:
    """Use more nodes than replicas, which sometimes take over for one that is down."""
    factor = random.choice((1, 2, 3, 3, 3))
    shape = replace(shape, datacenters=random.choice((1, 1, 2)), nodes=factor + random.choice((1, 1, 2)))
    shape = replace(shape, replication_factor=factor, partitions=random.choice((1, 2, 8, 8)))
    if random.random() < 0.6:
        return shape
    return replace(
        shape, remove_after_s=round(random.uniform(0.05, 0.5), 4), gossip_interval_s=random.choice((0.1, 0.2))
    )


def reliable_bus(random: Random, weather: Weather) -> Weather:
    """Let NATS lose few messages or none."""
    return replace(weather, bus_loss=random.choice((0.0, 0.0, 0.01)))


def compared_datacenters(random: Random, shape: Shape) -> Shape:
    """Let several data centers compare their entries often."""
    # A data center that has dropped a tombstone, and one that has not, become equal by comparing.
    return replace(several_datacenters(random, shape), compare_interval_s=COMPARES_S)


def some_hold_the_bucket(random: Random, shape: Shape) -> Shape:
    """Keep the bucket out of some data centers."""
    datacenters, nodes = random.choice((2, 3, 3)), random.choice((1, 3, 3, 4))
    shape = replace(shape, datacenters=datacenters, nodes=nodes, replication_factor=3, compare_interval_s=COMPARES_S)
    # A forwarded request is in flight for long.
    shape = replace(shape, calls_in_flight_max=max(100, shape.calls_in_flight_max))
    return replace(shape, holders=random.randint(1, datacenters - 1), bucket_replicas=random.choice((0, 0, 1, 2, 4)))


def few_partitions(random: Random, shape: Shape) -> Shape:
    """Use few partitions, so that scans have several pages."""
    return replace(shape, nodes=max(3, shape.nodes), partitions=random.choice((1, 1, 8)))


def at_least_three_nodes(_: Random, shape: Shape) -> Shape:
    """Use three nodes or more."""
    return replace(shape, nodes=max(3, shape.nodes))


def wrong_clocks(random: Random, weather: Weather) -> Weather:
    """Let clocks be off by a second to decades."""
    offset_s = random.choice((1, 5, 5, 60, 3600, 1.7e9, 2.4e9))
    return replace(weather, clock_offset_s=offset_s, clock_drift=random.choice((0.0, 0.01, 0.05)))


def lossy(random: Random, weather: Weather) -> Weather:
    """Let links lose and reorder many messages."""
    return replace(weather, loss=round(random.uniform(0.02, 0.25), 4), reordering=round(random.uniform(0, 0.3), 4))


def slow(random: Random, weather: Weather) -> Weather:
    """Let messages take long, and overtake each other, so that many requests are in flight at a time."""
    return replace(weather, delay_max_s=0.1, reordering=round(random.uniform(0.1, 0.4), 4))


def contended(random: Random, shape: Shape) -> Shape:
    """Use many replicas and users, which compete with conditional writes."""
    factor = random.choice((3, 3, 3, 3, 5, 2))
    nodes, datacenters = factor + random.choice((0, 0, 1, 2)), random.choice((1, 1, 1, 2))
    shape = replace(shape, datacenters=datacenters, nodes=nodes, replication_factor=factor, is_bucket_decided=True)
    shape = replace(shape, nodes_on_one_host=min(shape.nodes_on_one_host, nodes))
    shape = replace(shape, partitions=random.choice((1, 1, 2)), users=random.randint(3, 6))
    return replace(shape, gossip_interval_s=random.choice((0.2, 0.5, 2.0)))


def tiny_buffers(random: Random, shape: Shape) -> Shape:
    """Let a few messages fill each buffer and queue."""
    return replace(shape, buffer_bytes=random.choice((256, 1024, 8192)))


def three_nodes(_: Random, shape: Shape) -> Shape:
    """Use three nodes that hold every key, with room for the requests of several clients."""
    shape = replace(shape, datacenters=1, nodes=3, replication_factor=3, partitions=1, nodes_on_one_host=1)
    return replace(shape, clients=3, calls_in_flight_max=20_000)


def four_nodes(random: Random, shape: Shape) -> Shape:
    """Use one more node than a key has replicas."""
    return replace(three_nodes(random, shape), nodes=4, partitions=8)


def small_ring(random: Random, shape: Shape) -> Shape:
    """Use three to five nodes, which gossip at the default interval."""
    return replace(four_nodes(random, shape), nodes=random.choice((3, 3, 4, 5)), gossip_interval_s=0.5)


def two_datacenters(random: Random, shape: Shape) -> Shape:
    """Use two small data centers, with room for the requests of several clients."""
    shape = replace(shape, datacenters=2, nodes=random.choice((1, 2, 3)), partitions=8)
    return replace(shape, clients=3, calls_in_flight_max=20_000)


def brisk(random: Random, weather: Weather) -> Weather:
    """Let messages and fsyncs be quick, so that calls succeed between the incidents, but let messages overtake."""
    return replace(slow(random, weather), delay_max_s=0.01, fsync_max_s=0.002, loss=0.0, bus_loss=0.0, clock_offset_s=0)
