"""`expire`, `persist`, `ttl`: the expiry of a whole key."""

import time
from typing import Annotated, Any

import typer

from crdtkv.cli.data.keys import AnyType, type_of
from crdtkv.cli.data.other_types import note_other_types
from crdtkv.cli.data.removal import if_readable
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json, Key, LevelText, Timeout
from crdtkv.cli.output import EXIT_NO, as_json, complain, named, say, shown
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client
from crdtkv.client.handles import Handle
from crdtkv.ids import DEFAULT_BUCKET

#: How much the clocks of the nodes that set and read an expiry may differ, in seconds.
_SKEW_S = 1.0


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(expire)
    app.command()(persist)
    app.command()(ttl)


def expire(
    key: Key,
    seconds: Annotated[float, typer.Argument(help="Time to live in seconds.")],
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: AnyType = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Set the expiry of a whole key.

    Exits with 1 if the key has no value.
    """

    async def act(client: Client) -> tuple[bool, float | None]:
        """Also return the seconds that are left, if they are fewer."""
        handle, began_s = await _handle(client, bucket, key, type_tag), time.monotonic()
        exists = await handle.expire(seconds)
        if type_tag is not None and not exists:
            await note_other_types(client.bucket(bucket), key, type_tag)
        left_s = await if_readable(handle.ttl()) if exists else None
        is_sooner = left_s is not None and left_s < seconds - (time.monotonic() - began_s) - _SKEW_S
        return exists, left_s if is_sooner else None

    exists, sooner_s = with_client(config, dc, level, timeout, act)
    _warn_of_parts(key, sooner_s)
    text = f"{shown(key)} expires in {sooner_s or seconds:.15g} s" if exists else f"{shown(key)} has no value"
    _answer(exists, text, {**named(key), "ok": exists} if json_output else None)


def persist(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: AnyType = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Remove the expiry of a key.

    Exits with 1 if the key has no expiry or no value.
    """

    async def act(client: Client) -> tuple[bool, float | None]:
        handle = await _handle(client, bucket, key, type_tag)
        had_one = await handle.persist()
        if type_tag is not None and not had_one:
            await note_other_types(client.bucket(bucket), key, type_tag)
        return had_one, await if_readable(handle.ttl())

    had_one, left_s = with_client(config, dc, level, timeout, act)
    _warn_of_parts(key, left_s)
    text = f"removed the expiry of {shown(key)}" if had_one else f"{shown(key)} has no expiry"
    text += " as a whole" if left_s is not None else ""
    _answer(had_one, text, {**named(key), "ok": had_one} if json_output else None)


def ttl(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: AnyType = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Print the seconds until a key expires.

    Exits with 1 if the key has no expiry or no value.
    """

    async def act(client: Client) -> float | None:
        left_s = await (await _handle(client, bucket, key, type_tag)).ttl()
        if type_tag is not None and left_s is None:
            await note_other_types(client.bucket(bucket), key, type_tag)
        return left_s

    left_s = with_client(config, dc, level, timeout, act)
    text = f"{shown(key)} has no expiry" if left_s is None else str(left_s)
    _answer(left_s is not None, text, {**named(key), "ttl_s": left_s} if json_output else None)


async def _handle(client: Client, bucket: str, key: str, type_tag: str | None) -> Handle[Any]:
    keys = client.bucket(bucket)
    return keys.of_type(await type_of(keys, key, type_tag), key)


def _warn_of_parts(key: str, left_s: float | None) -> None:
    if left_s is not None:
        complain(f"the members or fields of {shown(key)} have their own TTLs: the last one expires in {left_s:.15g} s")


def _answer(is_yes: bool, text: str, document: dict[str, Any] | None) -> None:
    if document is not None:
        as_json(document)
    else:
        (say if is_yes else complain)(text)
    if not is_yes:
        raise typer.Exit(EXIT_NO)
