"""`expire`, `persist`, `ttl`: the expiry of a whole key."""

from typing import Annotated, Any

import typer

from crdtkv.cli.data.keys import AnyType, type_of
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json, Key, LevelText, Timeout
from crdtkv.cli.output import EXIT_NO, as_json, complain, named, say, shown
from crdtkv.cli.session import with_client
from crdtkv.client.client import Client
from crdtkv.client.handles import Handle
from crdtkv.ids import DEFAULT_BUCKET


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

    async def act(client: Client) -> bool:
        return await (await _handle(client, bucket, key, type_tag)).expire(seconds)

    exists = with_client(config, dc, level, timeout, act)
    text = f"{shown(key)} expires in {seconds:.15g} s" if exists else f"{shown(key)} has no value"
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

    async def act(client: Client) -> bool:
        return await (await _handle(client, bucket, key, type_tag)).persist()

    had_one = with_client(config, dc, level, timeout, act)
    text = f"removed the expiry of {shown(key)}" if had_one else f"{shown(key)} has no expiry"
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
        return await (await _handle(client, bucket, key, type_tag)).ttl()

    left_s = with_client(config, dc, level, timeout, act)
    text = f"{shown(key)} has no expiry" if left_s is None else str(left_s)
    _answer(left_s is not None, text, {**named(key), "ttl_s": left_s} if json_output else None)


async def _handle(client: Client, bucket: str, key: str, type_tag: str | None) -> Handle[Any]:
    keys = client.bucket(bucket)
    return keys.of_type(await type_of(keys, key, type_tag), key)


def _answer(is_yes: bool, text: str, document: dict[str, Any] | None) -> None:
    if document is not None:
        as_json(document)
    else:
        (say if is_yes else complain)(text)
    if not is_yes:
        raise typer.Exit(EXIT_NO)
