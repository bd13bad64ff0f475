"""LangGraph checkpointer. A thread can continue in any data center.

async with crdtkv.connect("127.0.0.1:7401") as kv:
    graph = builder.compile(checkpointer=crdtkv.langgraph.Checkpointer(kv))
    await graph.ainvoke(question, {"configurable": {"thread_id": "1"}})

With `crdtkv.sync.connect(…)` in its place, `graph.invoke` works as well.

Checkpoints, channel values and pending writes are separate rows, and a channel value is stored only when it changes.
The current checkpoint of a thread is the newest one in its index whose rows have all reached this data center.

The value of a `DeltaChannel` is in no checkpoint: it is rebuilt from the writes of the ancestors. A checkpoint records
how many such writes its parent has, so that a gap in that history is an error instead of a wrong value.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Coroutine, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, TypeVar
from urllib.parse import unquote

from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    ChannelVersions,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
    DeltaChannelHistory,
    get_checkpoint_metadata,
    writes_sort_key,
)

import crdtkv
import crdtkv.sync
from crdtkv.adapters.checkpoint_index import PREFIX as PREFIX  # noqa: PLC0414 - re-exported
from crdtkv.adapters.checkpoint_index import CheckpointIndex, Place, key_of
from crdtkv.adapters.chunked_rows import ChunkedRows, Row
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.client.arguments import MAX_TTL_S, ttl_ms
from crdtkv.sync.mirror import asynchronous, run_in_loop

T = TypeVar("T")


class Checkpointer(BaseCheckpointSaver[str]):
    """The checkpointer, for an asynchronous or a synchronous client.

    A checkpoint expires `ttl` after it was written (default: the bucket's TTL), and keeps alive what it depends on.
    """

    def __init__(
        self,
        kv: "crdtkv.Client | crdtkv.sync.Client",
        *,
        bucket: str = "default",
        ttl: float | timedelta | None = None,
        serde: Any = None,
    ) -> None:
        super().__init__(serde=serde)
        self._kv = kv
        self._name = bucket
        self._ttl_s = None if (milliseconds := ttl_ms(ttl)) is None else milliseconds / 1000

    @property
    def _keys(self) -> "crdtkv.Bucket[Any]":
        """The keys, as the event loop of the client uses them."""
        return asynchronous(self._kv).bucket(self._name).lww()

    async def _run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run work in the event loop of the client, from any other one."""
        if isinstance(self._kv, crdtkv.sync.Client):
            return await asyncio.to_thread(self._wait, work)
        return await work

    def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Run work, and wait for it.

        Raises:
            InvalidRequest: the client belongs to an event loop.
        """
        if not isinstance(self._kv, crdtkv.sync.Client):
            work.close()
            raise crdtkv.InvalidRequest(
                "this checkpointer has an asynchronous client: use `ainvoke`, or pass it `crdtkv.sync.connect(…)`"
            )
        return run_in_loop(self._kv, work)

    def get_next_version(self, current: str | int | None, _: None) -> str:
        """Return a version above the present one, and unlike that of any other branch."""
        number = 0 if current is None else int(str(current).partition(".")[0])
        return f"{number + 1:012}.{secrets.token_hex(8)}"

    def get_tuple(self, config: Any) -> CheckpointTuple | None:
        """Return a checkpoint; without an id the newest one."""
        return self._wait(self._get(config))

    def get_delta_channel_history(self, *, config: Any, channels: Sequence[str]) -> Mapping[str, DeltaChannelHistory]:
        """Return the last snapshot of each channel, and the writes since then.

        Raises:
            StaleReplica: some of them have not reached this data center, or have expired.
        """
        return self._wait(self._history(config, channels))

    def list(
        self,
        config: Any,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002
        before: Any = None,
        limit: int | None = None,
    ) -> Iterator[CheckpointTuple]:
        """Return checkpoints, the newest first."""
        matching = self._matching(config, filter or {}, before, limit)
        while (found := self._wait(_next(matching))) is not None:
            yield found

    def put(
        self, config: Any, checkpoint: Checkpoint, metadata: CheckpointMetadata, new_versions: ChannelVersions
    ) -> Any:
        """Store a checkpoint, and the values of the channels that have changed."""
        return self._wait(self._put(config, checkpoint, metadata, new_versions))

    def put_writes(self, config: Any, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = "") -> None:
        """Store what a task has written after a checkpoint."""
        self._wait(self._put_writes(config, writes, task_id, task_path))

    def delete_thread(self, thread_id: str) -> None:
        """Delete everything of a thread."""
        self._wait(self._delete(thread_id))

    async def aget_tuple(self, config: Any) -> CheckpointTuple | None:
        """Return a checkpoint; without an id the newest one."""
        return await self._run(self._get(config))

    async def aget_delta_channel_history(
        self, *, config: Any, channels: Sequence[str]
    ) -> Mapping[str, DeltaChannelHistory]:
        """See `get_delta_channel_history`."""
        return await self._run(self._history(config, channels))

    async def alist(
        self,
        config: Any,
        *,
        filter: dict[str, Any] | None = None,  # noqa: A002
        before: Any = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        """Yield checkpoints, the newest first."""
        matching = self._matching(config, filter or {}, before, limit)
        while (found := await self._run(_next(matching))) is not None:
            yield found

    async def aput(
        self, config: Any, checkpoint: Checkpoint, metadata: CheckpointMetadata, new_versions: ChannelVersions
    ) -> Any:
        """Store a checkpoint, and the values of the channels that have changed."""
        return await self._run(self._put(config, checkpoint, metadata, new_versions))

    async def aput_writes(
        self, config: Any, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        """Store what a task has written after a checkpoint."""
        await self._run(self._put_writes(config, writes, task_id, task_path))

    async def adelete_thread(self, thread_id: str) -> None:
        """Delete everything of a thread."""
        await self._run(self._delete(thread_id))

    # The work, in the event loop of the client:

    async def _get(self, config: Any) -> CheckpointTuple | None:
        wanted = Place.of(config)
        if wanted.id:
            return await self._read(wanted)
        async for place in self._places(wanted.thread, wanted.namespace):
            if (found := await self._read(place)) is not None:
                return found
        return None

    async def _history(self, config: Any, channels: Sequence[str]) -> Mapping[str, DeltaChannelHistory]:
        histories = {channel: DeltaChannelHistory(writes=[]) for channel in channels}
        child, remaining = await self._get(config), set(channels)
        expected = (await self._read_counted(Place.of(child.config)))[1] if child else 0
        while child and child.parent_config and remaining:
            place = Place.of(child.parent_config)
            parent, expected_above = await self._read_counted(place)
            writes = (parent.pending_writes or []) if parent else []
            is_whole = parent and _count_deltas(child.metadata, (write[1] for write in writes)) >= expected
            # A channel without a version had not been written yet, and needs no older checkpoint.
            if not is_whole and remaining & child.checkpoint["channel_versions"].keys():
                raise crdtkv.StaleReplica(
                    f"checkpoint {place.id} of thread {place.thread!r} has not fully reached this data center, or has "
                    "expired, and a DeltaChannel depends on it: try again, or continue where it was written"
                )
            for write in reversed(writes):
                if write[1] in remaining:
                    histories[write[1]]["writes"].append(write)
            values = parent.checkpoint["channel_values"] if parent else {}
            for channel in remaining & values.keys():
                histories[channel]["seed"] = values[channel]
                remaining.remove(channel)
            child, expected = parent, expected_above
        for history in histories.values():
            history["writes"].reverse()
        return histories

    async def _matching(
        self, config: Any, wanted: dict[str, Any], before: Any, limit: int | None
    ) -> AsyncIterator[CheckpointTuple]:
        names = (config or {}).get("configurable", {})
        only, until = names.get("checkpoint_id"), (before or {}).get("configurable", {}).get("checkpoint_id")
        count = 0
        async for place in self._places(names.get("thread_id"), names.get("checkpoint_ns")):
            if (limit is not None and count >= limit) or (only and place.id < only):
                return
            if (until and place.id >= until) or (only and place.id != only):
                continue
            one = await self._read(place)
            if one is not None and all(one.metadata.get(name) == value for name, value in wanted.items()):
                count += 1
                yield one

    async def _places(self, thread: object, namespace: str | None) -> AsyncIterator[Place]:
        """Yield checkpoints, newest first; None selects all threads or all namespaces."""
        if thread is not None:
            async for place in CheckpointIndex(ChunkedRows(self._keys), str(thread)).newest_first(namespace):
                yield place
            return
        prefix = key_of("threads", "")
        threads = [unquote(str(key).removeprefix(prefix)) async for key, _ in self._keys.keys_of("set").scan(prefix)]
        places = [place for name in threads async for place in self._places(name, namespace)]
        for place in sorted(places, key=lambda place: place.id, reverse=True):
            yield place

    async def _read(self, place: Place) -> CheckpointTuple | None:
        """Return a checkpoint, or None unless all of it has reached this data center."""
        return (await self._read_counted(place))[0]

    async def _read_counted(self, place: Place) -> tuple[CheckpointTuple | None, int]:
        """Also return how many writes to delta channels its parent has at least."""
        rows = ChunkedRows(self._keys)
        stored, members = await asyncio.gather(
            rows.get(key_of("checkpoints", *place)), rows.keys.set(key_of("writes", *place)).members()
        )
        if stored is None:
            return None, 0
        checkpoint, metadata, parent = self._load(stored[:2]), self._load(stored[2:4]), stored[4]
        channels = _value_keys(place, checkpoint["channel_versions"])
        ordered = sorted(members, key=lambda member: writes_sort_key(*member[:3]))
        written = _write_keys(place, ordered)
        values = await rows.get_many([*channels, *written])
        if values.keys() != {*channels, *written}:
            return None, 0
        checkpoint["channel_values"] = {
            channel: self._load(values[key]) for key, channel in channels.items() if values[key]
        }
        writes = [(member[1], member[3], self._load(values[key])) for member, key in zip(ordered, written, strict=True)]
        above = place._replace(id=parent).config if parent else None
        return CheckpointTuple(place.config, checkpoint, metadata, above, writes), stored[5] if stored[5:] else 0

    async def _put(
        self, config: Any, checkpoint: Checkpoint, metadata: CheckpointMetadata, new_versions: ChannelVersions
    ) -> Any:
        parent = Place.of(config)
        place = parent._replace(id=checkpoint["id"])
        bare: dict[str, Any] = dict(checkpoint)
        values = bare.pop("channel_values")
        key = key_of("checkpoints", *place)
        row = [*self._dump(bare), *self._dump(get_checkpoint_metadata(config, metadata)), parent.id]
        if parent.id and metadata.get("counters_since_delta_snapshot"):
            members = await self._keys.set(key_of("writes", *parent)).members()
            row.append(_count_deltas(metadata, (member[3] for member in members)))

        def dumped(channels: dict[str, str]) -> dict[str, Row]:
            return {
                name: self._dump(values[channel]) if channel in values else [] for name, channel in channels.items()
            }

        rows, changed = ChunkedRows(self._keys, self._ttl_s), _value_keys(place, new_versions)
        index = CheckpointIndex(rows, place.thread)
        await rows.put_many({**dumped(changed), key: row})
        if ttl_s := await self._effective_ttl_s(key):
            if counters := metadata.get("counters_since_delta_snapshot"):
                rows = ChunkedRows(rows.keys, min(2 * ttl_s, MAX_TTL_S))
                steps = max(steps for _, steps in counters.values())
                await self._renew_ancestors(rows, ttl_s, parent, checkpoint, steps)
            channels = _value_keys(place, checkpoint["channel_versions"])
            expired = await rows.renew(channels.keys() - changed.keys())
            await rows.put_many(dumped({name: channels[name] for name in expired}))
        await index.add(place)  # last, so that an indexed checkpoint is complete
        return place.config

    async def _renew_ancestors(
        self, rows: ChunkedRows, ttl_s: float, place: Place, child: Checkpoint, steps: int
    ) -> None:
        """Renew the checkpoints since the last snapshot, from whose writes a `DeltaChannel` is rebuilt.

        `rows` has twice the TTL. So it is enough to renew the parent, and the whole chain once per period of one TTL.
        """

        def period(checkpoint: Checkpoint) -> float:
            return datetime.fromisoformat(checkpoint["ts"]).timestamp() // ttl_s

        for _ in range(steps + 1):
            key, writes = key_of("checkpoints", *place), rows.keys.set(key_of("writes", *place))
            if not place.id or (stored := await rows.get(key)) is None:
                return
            checkpoint, members = self._load(stored[:2]), await writes.members()
            await rows.renew([key, *_value_keys(place, checkpoint["channel_versions"]), *_write_keys(place, members)])
            if members:
                await writes.add(*members, ttl=rows.ttl_s)
            if period(checkpoint) == period(child):
                return
            place = place._replace(id=stored[4])

    async def _put_writes(self, config: Any, writes: Sequence[tuple[str, Any]], task: str, path: str) -> None:
        if not writes:
            return
        place = Place.of(config)
        members = [
            (path, task, WRITES_IDX_MAP.get(channel, number), channel) for number, (channel, _) in enumerate(writes)
        ]
        dumped = {key: self._dump(value) for key, (_, value) in zip(_write_keys(place, members), writes, strict=True)}
        rows = ChunkedRows(self._keys, self._ttl_s)
        await rows.put_many(dumped)
        await rows.keys.set(key_of("writes", *place)).add(*members, ttl=rows.ttl_s)

    async def _effective_ttl_s(self, key: str) -> float:
        """Return the TTL that applied to a row, 0 for none. Nodes do not tell clients a bucket's default."""
        if self._ttl_s is not None:
            return self._ttl_s
        entry = await self._keys.entry(key)
        return round(entry.expires_at_s - wall_ms_of(entry.timestamp) / 1000, 3) if entry.expires_at_s else 0

    async def _delete(self, thread: str) -> None:
        await CheckpointIndex(ChunkedRows(self._keys), thread).delete()  # first, so that no partial thread is found
        for kind in ("checkpoints", "values", "writes", "written"):
            await self._keys.keys_of(None).delete_prefix(key_of(kind, thread, ""))

    def _dump(self, value: Any) -> Row:
        return [*self.serde.dumps_typed(value)]

    def _load(self, stored: Any) -> Any:
        return self.serde.loads_typed(tuple(stored))


def _value_keys(place: Place, versions: ChannelVersions) -> dict[str, str]:
    """Return channel names by the keys of their values."""
    return {key_of("values", *place[:2], channel, version): channel for channel, version in versions.items()}


def _write_keys(place: Place, members: Iterable[tuple[str, str, int, str]]) -> list[str]:
    return [key_of("written", *place, task, number) for _, task, number, _ in members]


def _count_deltas(metadata: CheckpointMetadata, written: Iterable[str]) -> int:
    """Return how many of the written channels a checkpoint rebuilds from its ancestors."""
    return sum(channel in (metadata.get("counters_since_delta_snapshot") or ()) for channel in written)


async def _next(items: AsyncIterator[T]) -> T | None:
    return await anext(items, None)
