"""`contains`, `size` and `rank`: questions about a collection that do not fetch all of it."""

from typing import Annotated, Any

import typer

from crdtkv.cli.arguments import only_for, parsed_member, typed_bytes
from crdtkv.cli.data.other_types import note_other_types
from crdtkv.cli.options import CONFIG, AsText, BucketName, ConfigFile, Datacenter, Json, Key, LevelText, Timeout
from crdtkv.cli.output import EXIT_NO, as_json, complain, named, say, shown
from crdtkv.cli.session import with_client
from crdtkv.cli.showing import SETS
from crdtkv.client.client import Client
from crdtkv.encoding.json_text import member_text
from crdtkv.ids import DEFAULT_BUCKET

_COLLECTIONS = (*SETS, "board", "map")

_Type = Annotated[str, typer.Option("--type", "-t", help="set, rwset, gset, board or map.")]


def contains(
    key: Key,
    member: Annotated[str, typer.Argument(help="The member (parsed as JSON if valid), or the name of a field.")],
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: _Type = "set",
    text: AsText = False,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Test whether a collection has a member or field.

    Prints yes or no, and exits with 1 for no.
    """
    only_for("contains", type_tag, _COLLECTIONS)
    wanted = typed_bytes(member) if type_tag == "map" else parsed_member(member, text)

    async def act(client: Client) -> bool:
        handle: Any = client.bucket(bucket).of_type(type_tag, key)
        found = await handle.score(wanted) is not None if type_tag == "board" else bool(await handle.contains(wanted))
        if not found:
            await note_other_types(client.bucket(bucket), key, type_tag)
        return found

    is_there = with_client(config, dc, level, timeout, act)
    if json_output:
        as_json({**named(key), "contains": is_there})
    else:
        say("yes" if is_there else "no")
    if not is_there:
        raise typer.Exit(EXIT_NO)


def size(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: _Type = "set",
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Print the number of members or fields."""
    only_for("size", type_tag, _COLLECTIONS)

    async def act(client: Client) -> int:
        handle: Any = client.bucket(bucket).of_type(type_tag, key)
        found = int(await handle.size())
        if not found:
            await note_other_types(client.bucket(bucket), key, type_tag)
        return found

    count = with_client(config, dc, level, timeout, act)
    if json_output:
        as_json({**named(key), "size": count})
    else:
        say(str(count))


def rank(
    key: Key,
    member: Annotated[str, typer.Argument(help="The member: parsed as JSON if valid, otherwise as text.")],
    bucket: BucketName = DEFAULT_BUCKET,
    text: AsText = False,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Print a board member's rank.

    Rank 0 has the highest score. Exits with 1 if there is no such member.
    """
    who = parsed_member(member, text)

    async def act(client: Client) -> int | None:
        found = await client.bucket(bucket).board(key).rank(who)
        if found is None:
            await note_other_types(client.bucket(bucket), key, "board")
        return found

    position = with_client(config, dc, level, timeout, act)
    if json_output:
        as_json({**named(key), "member": who, "rank": position})
    elif position is None:
        complain(f"{shown(key)} has no member {member_text(who)}")
    else:
        say(str(position))
    if position is None:
        raise typer.Exit(EXIT_NO)
