"""The synchronous client: the methods of the asynchronous one, for programs without an event loop.

with crdtkv.sync.connect("127.0.0.1:7401") as kv:
    kv.put("user:1", {"name": "Ada"})
    kv.counter("visits").increment()

One client serves all threads and greenlets of a process. A forked worker (gunicorn, uWSGI, Celery) reconnects.
"""

import functools
import warnings
from typing import Any

from crdtkv.client import (
    bucket,
    buckets,
    client,
    connecting,
    container,
    expiring,
    handles,
    keys,
    lock,
    session,
    watching,
)
from crdtkv.client.big import boards, collection, maps, sets
from crdtkv.sync import deprecated
from crdtkv.sync.mirror import lazy_client, mirrored

BigBoard = mirrored(boards.BigBoard)
BigCollection = mirrored(collection.BigCollection)
BigMap = mirrored(maps.BigMap)
BigSet = mirrored(sets.BigSet)
BoardHandle = mirrored(handles.BoardHandle)
BoundedCounterHandle = mirrored(handles.BoundedCounterHandle)
Bucket = mirrored(bucket.Bucket)
Buckets = mirrored(buckets.Buckets)
Client = mirrored(client.Client)
Container = mirrored(container.Container)
CounterHandle = mirrored(handles.CounterHandle)
Expiring = mirrored(expiring.Expiring)
FlagHandle = mirrored(handles.FlagHandle)
Handle = mirrored(handles.Handle)
Keys = mirrored(keys.Keys)
Lock = mirrored(lock.Lock)
MapHandle = mirrored(container.MapHandle)
NumberHandle = mirrored(handles.NumberHandle)
RegisterHandle = mirrored(handles.RegisterHandle)
RemovableSetHandle = mirrored(handles.RemovableSetHandle)
Session = mirrored(session.Session)
SetHandle = mirrored(handles.SetHandle)
SketchHandle = mirrored(handles.SketchHandle)
Watch = mirrored(watching.Watch)


@functools.wraps(connecting.connect, assigned=("__module__", "__name__"))
def connect(*targets: Any, **options: Any) -> Any:
    """Connect to a cluster, with the arguments of `crdtkv.connect`; return the client, which `with` or `close` closes.

    Raises:
        NoNodeReachable, InvalidRequest, ConfigError, ProtocolError: as for the asynchronous client.
    """
    return _opened(connecting.connect(*targets, **options))


@functools.wraps(connecting.embedded, assigned=("__module__", "__name__"))
def embedded(*path: Any, **options: Any) -> Any:
    """Open a store in this process, with the arguments of `crdtkv.embedded`; return the client, as `connect` does.

    Raises:
        InvalidRequest, InvalidKey, StorageError, ConfigError: as for the asynchronous client.
    """
    return _opened(connecting.embedded(*path, **options))


def _opened(opening: connecting.Connecting) -> Any:
    kv = lazy_client(opening)
    try:
        kv._plain()
    except BaseException:
        kv.close()
        raise
    return kv


def __getattr__(name: str) -> Any:
    """Resolve the deprecated name `ClientThread`."""
    if name != "ClientThread":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    warnings.warn("crdtkv.sync.ClientThread is deprecated: use crdtkv.sync.connect", DeprecationWarning, stacklevel=2)
    return deprecated.ClientThread
