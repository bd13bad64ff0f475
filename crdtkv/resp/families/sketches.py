"""HyperLogLogs. Redis keeps them in strings; here they are a type of their own, whose bytes cannot be read."""

from crdtkv.crdt.guards import sketch_guard
from crdtkv.crdt.hll import REGISTERS, HyperLogLog, count_of_all, registers_of, sketch_of
from crdtkv.resp.protocol.replies import OK, Reply
from crdtkv.resp.protocol.table import ALL_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.stored.keyspace import STRINGS, Guard, Keyspace, WrongType
from crdtkv.resp.stored.values import chunks, stored


class Sketches:
    """The commands for counts of distinct elements."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "pfadd": writes(-3, self._pfadd),
            "pfcount": reads(-2, self._pfcount, ALL_KEYS),
            "pfmerge": writes(-2, self._pfmerge, ALL_KEYS),
        }

    async def _pfadd(self, arguments: Arguments) -> Reply:
        key = arguments[0]
        sketch = _union([HyperLogLog._value_of([*map(stored, some)]) for some in chunks(arguments[1:])])
        state = await self._whole(key)
        is_new = state is None or state.is_raised_by(sketch)
        await self._add(key, sketch, sketch_guard(sketch, is_new))
        return int(is_new)

    async def _pfcount(self, arguments: Arguments) -> Reply:
        return count_of_all(await self._read(arguments))

    async def _pfmerge(self, arguments: Arguments) -> Reply:
        if sketches := await self._read(arguments):
            await self._add(arguments[0], _union([sketch.joined for sketch in sketches]))
        return OK

    async def _read(self, keys: Arguments) -> list[HyperLogLog]:
        return [sketch for key in keys if (sketch := await self._whole(key)) is not None]

    async def _whole(self, key: bytes) -> HyperLogLog | None:
        try:
            sketch: HyperLogLog | None = await self._keyspace.whole("hll", key)
        except WrongType:
            if await self._keyspace.type_of(key) in STRINGS:
                raise WrongType("Key is not a valid HyperLogLog string value.") from None
            raise
        return sketch

    async def _add(self, key: bytes, sketch: bytes, guard: Guard = None) -> None:
        await self._keyspace.write("hll", key, ["add", [sketch]], guard)


def _union(sketches: list[bytes | None]) -> bytes:
    registers = [registers_of(sketch) for sketch in sketches if sketch is not None]
    return sketch_of(bytes(map(max, bytes(REGISTERS), *registers)))
