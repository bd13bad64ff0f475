"""`range`: keys in key order."""

from typing import Annotated, Any

import typer

from crdtkv.cli.arguments import key_of
from crdtkv.cli.data.other_types import note_unlisted_types
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json, LevelText, ListedType, Timeout
from crdtkv.cli.output import as_json, named, shown, table
from crdtkv.cli.session import with_client
from crdtkv.cli.showing import cell_of, fields_of
from crdtkv.client.client import Client
from crdtkv.ids import DEFAULT_BUCKET


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("range")(read_range)


def read_range(
    start: Annotated[str | None, typer.Argument(help="Lower bound, inclusive.", callback=key_of)] = None,
    end: Annotated[str | None, typer.Argument(help="Upper bound, exclusive.", callback=key_of)] = None,
    prefix: Annotated[str, typer.Option(help="List only keys with this prefix.", callback=key_of)] = "",
    after: Annotated[str | None, typer.Option(help="Resume after this key.", callback=key_of)] = None,
    reverse: Annotated[bool, typer.Option("--reverse", help="List in descending order.")] = False,
    keys_only: Annotated[bool, typer.Option("--keys-only", help="Omit the values.")] = False,
    limit: Annotated[int, typer.Option(help="Maximum number of keys; 0 for all.", min=0)] = 0,
    bucket: BucketName = DEFAULT_BUCKET,
    given_type: ListedType = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 10.0,
    json_output: Json = False,
) -> None:
    """List keys and their values in key order. With --json, one object per line."""
    type_tag = "register" if given_type is None else given_type
    bounds: dict[str, Any] = {"start": start, "end": end, "prefix": prefix, "after": after, "reverse": reverse}
    rows: list[tuple[object, ...]] = []

    async def act(client: Client) -> None:
        keys, key = client.bucket(bucket).keys_of(type_tag), None
        if keys_only:
            async for key in keys.range_keys(**bounds, limit=limit or None):
                if json_output:
                    as_json(named(key))
                else:
                    rows.append((shown(key),))
        else:
            async for key, entry in keys.range(**bounds, limit=limit or None):
                if json_output:
                    as_json({**named(key), **fields_of(type_tag, entry)})
                else:
                    rows.append((shown(key), cell_of(type_tag, entry)))
        if given_type is None or key is None:
            await note_unlisted_types(client.bucket(bucket), type_tag, **bounds)

    with_client(config, dc, level, timeout, act)
    if not json_output:
        table("", ("key",) if keys_only else ("key", "value"), rows)
