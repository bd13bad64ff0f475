"""`get`, `put`, `delete`, `incr`, `set`, `scan`: keys by name or prefix. The verbs for members are in `collections`."""

import sys
from collections import Counter
from typing import Annotated, Any

import typer

from crdtkv.cli.arguments import either, key_of, only_for, parsed_number, parsed_value
from crdtkv.cli.data.conditional import IfVersion, KeepTtl, expected_of, report, values_in
from crdtkv.cli.data.other_types import note_other_types, note_unlisted_types
from crdtkv.cli.data.removal import Target, target_of
from crdtkv.cli.options import (
    CONFIG,
    AsText,
    BucketName,
    ConfigFile,
    Datacenter,
    Json,
    Key,
    LevelText,
    ListedType,
    Prefix,
    Timeout,
    Ttl,
)
from crdtkv.cli.output import EXIT_NO, as_json, complain, done, named, say, shown, table
from crdtkv.cli.session import with_client
from crdtkv.cli.showing import WITH_SIBLINGS, cell_of, fields_of, print_read
from crdtkv.client.bucket import Bucket
from crdtkv.client.client import Client
from crdtkv.client.conditional import ConditionalResult
from crdtkv.client.entry import ValueEntry
from crdtkv.client.internal import conditional_of, delete_with_prefix
from crdtkv.client.written import Written
from crdtkv.crdt.number import Number
from crdtkv.crdt.registry import TYPES
from crdtkv.errors import InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET

AnyType = Annotated[str | None, typer.Option("--type", "-t", help=f"{either(tuple(TYPES))}. Default: the key's type.")]


async def type_of(bucket: Bucket[Any], key: str, given: str | None) -> str:
    """Return the given type, or else the only type under which a key exists; `register` if there is none."""
    types = [given] if given is not None else await bucket.types_of(key)
    if len(types) > 1:
        raise InvalidRequest(f"{shown(key)} exists as {' and as '.join(types)}: choose one with --type")
    return types[0] if types else "register"


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(get)
    app.command()(put)
    app.command()(delete)
    app.command("delete-prefix")(delete_prefix)
    app.command()(incr)
    app.command("set")(set_)
    app.command()(scan)


def get(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: AnyType = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Print the value of a key of any type.

    Exits with 1 if the key has no value or is a flag that is off.
    """

    async def act(client: Client) -> tuple[str, ValueEntry[Any]]:
        place: Bucket[Any] = client.bucket(bucket)
        found = await type_of(place, key, type_tag)
        entry = await place.of_type(found, key).entry()
        if type_tag is not None and not entry.exists:
            await note_other_types(place, key, type_tag)
        return found, entry

    found, entry = with_client(config, dc, level, timeout, act)
    if not print_read(found, shown(key), named(key), entry, json_output):
        raise typer.Exit(EXIT_NO)


def put(
    key: Key,
    value: Annotated[str, typer.Argument(help="The value: parsed as JSON if valid, otherwise as text.")],
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: Annotated[str, typer.Option("--type", "-t", help="register or lww.")] = "register",
    text: AsText = False,
    ttl: Ttl = None,
    if_absent: Annotated[bool, typer.Option("--if-absent", help="Only if the key has no value.")] = False,
    if_version: IfVersion = None,
    keep_ttl: KeepTtl = False,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Write a value, replacing the current one.

    Exits with 1 if a condition does not hold.
    """
    only_for("put", type_tag, ("register", "lww"))
    expected = expected_of(if_absent, if_version, type_tag, level)
    if keep_ttl and if_version is None:
        raise InvalidRequest("--keep-ttl requires --if-version")
    if expected is not None:

        async def put_if(client: Client) -> ConditionalResult[Any]:
            target = conditional_of(values_in(client, bucket, type_tag), key)
            result = await target.put(parsed_value(value, text), expected, ttl, keep_ttl, None)
            if not result.entry.exists:
                await note_other_types(client.bucket(bucket), key, type_tag)
            return result

        report(with_client(config, dc, None, timeout, put_if), key, type_tag, f"wrote {shown(key)}", json_output)
        return

    async def act(client: Client) -> Written:
        handle: Any = client.bucket(bucket).of_type(type_tag, key)
        written: Written = await handle.put(parsed_value(value, text), ttl=ttl)
        return written

    names = with_client(config, dc, level, timeout, act).datacenters
    done(json_output, key, f"wrote {shown(key)}" + (f", durable in {', '.join(names)}" if names else ""))


def delete(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: AnyType = None,
    if_version: IfVersion = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Delete a key, or reset a counter.

    Concurrent writes survive. A bcounter cannot be deleted. Exits with 1 if a condition does not hold.
    """
    guarded = type_tag or "register"
    expected = expected_of(False, if_version, guarded, level)
    if expected is not None:

        async def delete_if(client: Client) -> ConditionalResult[Any]:
            result = await conditional_of(values_in(client, bucket, guarded), key).delete(expected, None)
            if not result.entry.exists:
                await note_other_types(client.bucket(bucket), key, guarded)
            return result

        text = f"deleted {shown(key)}" if expected else f"nothing to delete: the {guarded} {shown(key)} has no value"
        report(with_client(config, dc, None, timeout, delete_if), key, guarded, text, json_output)
        return

    async def act(client: Client) -> Target:
        place: Bucket[Any] = client.bucket(bucket)
        target = await target_of(place, key, type_tag, ("register", *TYPES))
        await place.of_type(target.type_tag, key).delete()
        return target

    target = with_client(config, dc, level, timeout, act)
    what = f"the {target.type_tag} {shown(key)}" if target.caveat else shown(key)
    text = f"nothing to delete: {what} has no value" if target.exists is False else f"deleted {what}"
    done(json_output, key, text, deleted=target.exists)
    target.warn()


def delete_prefix(
    prefix: Annotated[str, typer.Argument(help="The prefix of the keys.", callback=key_of)],
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    bucket: BucketName = DEFAULT_BUCKET,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 10.0,
    json_output: Json = False,
) -> None:
    """Delete all keys with a prefix.

    Asks for confirmation, and skips bcounters.
    """
    if not prefix:
        raise InvalidRequest("the prefix must not be empty: an empty prefix would delete all keys")

    async def count(client: Client) -> Counter[str]:
        found = client.bucket(bucket).keys_of(None).scan(prefix)
        return Counter([entry.state.type_tag async for _, entry in found if entry.state is not None])

    async def act(client: Client) -> tuple[int, int]:
        return await delete_with_prefix(client.bucket(bucket), prefix)

    counts = with_client(config, dc, level, timeout, count)
    kept = counts.pop("bcounter", 0)
    if kept:
        complain(f"{kept:,} bcounter keys are skipped: they cannot be deleted")
    if counts and not yes:
        told = ", ".join(f"{number:,} {type_tag}" for type_tag, number in sorted(counts.items()))
        complain(f"{counts.total():,} keys begin with {shown(prefix)} ({told})")
        if not sys.stdin.isatty():
            raise InvalidRequest("nothing was deleted: pass --yes to confirm")
        typer.confirm("Delete them?", abort=True, err=True)
    deleted, freed = with_client(config, dc, level, timeout, act) if counts or yes else (0, 0)
    if freed:
        complain(f"freed {freed:,} expired values")
    if json_output:
        as_json({"deleted": deleted})
    else:
        say(f"deleted {deleted:,} keys")


def incr(
    key: Key,
    amount: Annotated[int, typer.Argument(help="Amount to add; negative to decrement (put -- before it).")] = 1,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: Annotated[str, typer.Option("--type", "-t", help="counter or bcounter.")] = "counter",
    ttl: Ttl = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Add to a counter and print the result.

    Exits with 1 if a bcounter has insufficient rights.
    """
    only_for("incr", type_tag, ("counter", "bcounter"))
    if type_tag == "bcounter" and ttl is not None:
        raise InvalidRequest("a bcounter does not expire: omit --ttl")

    async def act(client: Client) -> int:
        if type_tag == "counter":
            counter = client.bucket(bucket).counter(key)
            await counter.increment(amount, ttl=ttl)
            return await counter.value()
        bounded = client.bucket(bucket).bcounter(key)
        await (bounded.decrement(-amount) if amount < 0 else bounded.increment(amount))
        return await bounded.value()

    _print_value(json_output, key, with_client(config, dc, level, timeout, act))


def set_(
    key: Key,
    number: Annotated[str, typer.Argument(help="The number; put -- before a negative one.")],
    type_tag: Annotated[str, typer.Option("--type", "-t", help="maxreg or minreg.")],
    bucket: BucketName = DEFAULT_BUCKET,
    ttl: Ttl = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Write a number to a maxreg or minreg.

    Prints the resulting maximum or minimum.
    """
    only_for("set", type_tag, ("maxreg", "minreg"))

    async def act(client: Client) -> Number | None:
        handle: Any = client.bucket(bucket).of_type(type_tag, key)
        await handle.set(parsed_number(number), ttl=ttl)
        return await handle.value()  # type: ignore[no-any-return]

    _print_value(json_output, key, with_client(config, dc, level, timeout, act))


def scan(
    prefix: Prefix = "",
    bucket: BucketName = DEFAULT_BUCKET,
    given_type: ListedType = None,
    limit: Annotated[int, typer.Option(help="Maximum number of keys; 0 for no limit.", min=0)] = 0,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 10.0,
    json_output: Json = False,
) -> None:
    """List keys of one type and their values, in ring order. --json prints one object per line."""
    type_tag = "register" if given_type is None else given_type
    has_siblings = type_tag in WITH_SIBLINGS

    async def act(client: Client) -> list[tuple[object, ...]]:
        rows: list[tuple[object, ...]] = []
        count = 0
        async for key, entry in client.bucket(bucket).keys_of(type_tag).scan(prefix):
            count += 1
            if json_output:
                as_json({**named(key), **fields_of(type_tag, entry)})
            else:
                rows.append((shown(key), cell_of(type_tag, entry), *([len(entry.siblings)] if has_siblings else [])))
            if count == limit:
                break
        if given_type is None or not count:
            await note_unlisted_types(client.bucket(bucket), type_tag, prefix=prefix)
        return rows

    rows = with_client(config, dc, level, timeout, act)
    if not json_output:
        table("", ("key", "value", "siblings")[: 3 if has_siblings else 2], rows)


def _print_value(json_output: bool, key: str, value: Number | None) -> None:
    if json_output:
        as_json({**named(key), "value": value})
    else:
        say(str(value))
