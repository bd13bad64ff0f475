"""The messages about the bucket catalog (`ring.catalog`)."""

from typing import NamedTuple


class BucketRequest(NamedTuple):
    """`create`, `alter` or `drop` a bucket; `options` are JSON. Answered by `StatusReply`; the change follows soon.

    Only `node` carries it out, and only under the topology `epoch`, so a request that arrives late changes nothing.
    From cluster version 5, the action `restores` names no bucket, and its `options` are the next `ring.restores`.
    """

    id: int
    action: str
    name: str
    options: bytes
    node: str
    epoch: int


class CatalogNews(NamedTuple):
    """The catalog of the sender's data center, as JSON. Unless it `is_reply`, the receiver answers with its own."""

    catalog: bytes
    is_reply: bool


class Generations(NamedTuple):
    """The buckets of a bus frame's keys that the sender knows in a generation above 0, as `[[name, generation]…]`.

    From cluster version 4, a stream message also names the buckets that have moved, as
    `[name, generation, Definition.moved_in]`.
    """

    buckets: list[object]
