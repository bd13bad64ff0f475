"""crdtkv: a CRDT-based, geo-replicated key-value store over a message bus.

async with crdtkv.connect("127.0.0.1:7401", datacenter="eu") as kv:
await kv.put("user:1", {"name": "Ada"})
await kv.get("user:1", consistency=crdtkv.ONE)

PYTEST_DONT_REWRITE: without this word, pytest warns if a package that has a plugin is imported before it starts.
"""

from crdtkv.client.big.boards import BigBoard
from crdtkv.client.big.maps import BigMap
from crdtkv.client.big.sets import BigSet
from crdtkv.client.bucket import Bucket
from crdtkv.client.bucket_description import BucketDescription
from crdtkv.client.change import CAUGHT_UP, Change
from crdtkv.client.client import Client
from crdtkv.client.codecs import BYTES, CBOR, JSON, TEXT, Codec, model
from crdtkv.client.conditional import ConditionalResult
from crdtkv.client.connecting import connect, embedded
from crdtkv.client.entry import ReadContext, ValueEntry
from crdtkv.client.lock import Lock
from crdtkv.client.session import Session
from crdtkv.client.values import Undecodable
from crdtkv.client.watching import Watch
from crdtkv.client.written import Written
from crdtkv.errors import (
    ClosedError,
    ConfigError,
    CrdtkvError,
    Forbidden,
    InsufficientRights,
    InsufficientStorage,
    InvalidKey,
    InvalidRequest,
    LockLost,
    LockTimeout,
    NoNodeReachable,
    Overloaded,
    ProtocolError,
    ReadTimeout,
    StaleReplica,
    StorageError,
    Unavailable,
    UnknownBucket,
    ValueTooLarge,
    WatchExpired,
    WriteTimeout,
)
from crdtkv.quorum.level import (
    ALL,
    ANY,
    EACH_QUORUM,
    LINEARIZABLE,
    LOCAL_ALL,
    LOCAL_QUORUM,
    ONE,
    REMOTE_QUORUM,
    SLOPPY_QUORUM,
    ConsistencyLevel,
    Quorum,
)
from crdtkv.version import VERSION

__version__ = VERSION

__all__ = [
    "ALL",
    "ANY",
    "BYTES",
    "CAUGHT_UP",
    "CBOR",
    "EACH_QUORUM",
    "JSON",
    "LINEARIZABLE",
    "LOCAL_ALL",
    "LOCAL_QUORUM",
    "ONE",
    "REMOTE_QUORUM",
    "SLOPPY_QUORUM",
    "TEXT",
    "BigBoard",
    "BigMap",
    "BigSet",
    "Bucket",
    "BucketDescription",
    "Change",
    "Client",
    "ClosedError",
    "Codec",
    "ConditionalResult",
    "ConfigError",
    "ConsistencyLevel",
    "CrdtkvError",
    "Forbidden",
    "InsufficientRights",
    "InsufficientStorage",
    "InvalidKey",
    "InvalidRequest",
    "Lock",
    "LockLost",
    "LockTimeout",
    "NoNodeReachable",
    "Overloaded",
    "ProtocolError",
    "Quorum",
    "ReadContext",
    "ReadTimeout",
    "Session",
    "StaleReplica",
    "StorageError",
    "Unavailable",
    "Undecodable",
    "UnknownBucket",
    "ValueEntry",
    "ValueTooLarge",
    "Watch",
    "WatchExpired",
    "WriteTimeout",
    "Written",
    "connect",
    "embedded",
    "model",
]
