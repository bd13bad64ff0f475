"""`add`, `remove`, `members`, `enable`, `disable`, `score`, `ranking`: sets, sketches, flags and boards."""

import math
from typing import Annotated, Any

import typer

from crdtkv.cli.arguments import no_nan, only_for, parsed_member, parsed_number
from crdtkv.cli.data import queries
from crdtkv.cli.data.other_types import note_other_types
from crdtkv.cli.data.removal import Target, absent_among, distinct, target_of, warn_of_absent
from crdtkv.cli.options import CONFIG, AsText, BucketName, ConfigFile, Datacenter, Json, Key, LevelText, Timeout, Ttl
from crdtkv.cli.output import EXIT_NO, as_json, complain, done, named, say, shown
from crdtkv.cli.session import with_client
from crdtkv.cli.showing import FLAGS, RANKING, SETS, Ranked, members_of, print_members, print_ranking, ranked
from crdtkv.client.board_queries import Section, read_section
from crdtkv.client.client import Client
from crdtkv.client.codecs import CBOR
from crdtkv.client.internal import ref_of
from crdtkv.client.values import element_value
from crdtkv.crdt.number import Number
from crdtkv.encoding.json_text import in_order, member_text
from crdtkv.errors import InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET

_REMOVABLE = ("set", "rwset", "board")

_Members = Annotated[
    list[str], typer.Argument(help="Members: parsed as JSON if valid, otherwise as text.", show_default=False)
]
_Member = Annotated[str, typer.Argument(help="The member: parsed as JSON if valid, otherwise as text.")]
_FlagType = Annotated[str, typer.Option("--type", "-t", help="flag or dwflag.")]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(add)
    app.command()(remove)
    app.command()(members)
    app.command()(queries.contains)
    app.command()(queries.size)
    app.command()(enable)
    app.command()(disable)
    app.command()(score)
    app.command()(queries.rank)
    app.command()(ranking)


def add(
    key: Key,
    members: _Members,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: Annotated[str, typer.Option("--type", "-t", help="set, rwset, gset or hll.")] = "set",
    text: AsText = False,
    ttl: Ttl = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Add members to a set, or elements to a HyperLogLog (hll)."""
    only_for("add", type_tag, (*SETS, "hll"))
    added = distinct([parsed_member(member, text) for member in members])

    async def act(client: Client) -> None:
        handle: Any = client.bucket(bucket).of_type(type_tag, key)
        await handle.add(*added, ttl=ttl)

    with_client(config, dc, level, timeout, act)
    done(json_output, key, f"added {len(added)} to {shown(key)}")


def remove(
    key: Key,
    members: _Members,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: Annotated[
        str | None, typer.Option("--type", "-t", help="set, rwset or board. Default: the key's type.")
    ] = None,
    text: AsText = False,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Remove members from a set or board. Concurrent adds survive, except in an rwset."""
    only_for("remove", type_tag or "set", _REMOVABLE)
    gone = distinct([parsed_member(member, text) for member in members])

    async def act(client: Client) -> tuple[Target, list[Any] | None]:
        target = await target_of(client.bucket(bucket), key, type_tag, _REMOVABLE)
        handle: Any = client.bucket(bucket).of_type(target.type_tag, key)
        absent = None if target.exists is None else await absent_among(handle, gone)
        is_one_call = target.type_tag != "board" or ref_of(handle).changes_several
        for some in [gone] if is_one_call else [[member] for member in gone]:
            await handle.remove(*some)
        return target, absent

    target, absent = with_client(config, dc, level, timeout, act)
    count = None if absent is None else len(gone) - len(absent)
    told = f"up to {len(gone)}" if count is None else count
    done(json_output, key, f"removed {told} from {shown(key)}", removed=count)
    warn_of_absent(f"the {target.type_tag} {shown(key)}", absent)
    target.warn()


def members(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: Annotated[str, typer.Option("--type", "-t", help="set, rwset, gset or board.")] = "set",
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Print the members of a set or board.

    Members are sorted, one per line. Exits with 1 if there are none.
    """
    only_for("members", type_tag, (*SETS, "board"))

    async def act(client: Client) -> list[Any]:
        entry = await client.bucket(bucket).of_type(type_tag, key).entry()
        if not entry.exists:
            await note_other_types(client.bucket(bucket), key, type_tag)
        return in_order(member for _, member, _ in ranked(entry)) if type_tag == "board" else members_of(entry)

    found = with_client(config, dc, level, timeout, act)
    if json_output:
        as_json({**named(key), "members": found})
    elif found:
        print_members(found)
    else:
        complain(f"{shown(key)} has no members")
    if not found:
        raise typer.Exit(EXIT_NO)


def enable(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: _FlagType = "flag",
    ttl: Ttl = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Turn a flag on."""
    only_for("enable", type_tag, FLAGS)

    async def act(client: Client) -> None:
        handle: Any = client.bucket(bucket).of_type(type_tag, key)
        await handle.enable(ttl=ttl)

    with_client(config, dc, level, timeout, act)
    done(json_output, key, f"{shown(key)} is on")


def disable(
    key: Key,
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: Annotated[
        str | None, typer.Option("--type", "-t", help="flag or dwflag. Default: the key's type.")
    ] = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Turn a flag off.

    A concurrent enable wins in a flag and loses in a dwflag.
    """
    only_for("disable", type_tag or "flag", FLAGS)

    async def act(client: Client) -> Target:
        target = await target_of(client.bucket(bucket), key, type_tag, FLAGS)
        handle: Any = client.bucket(bucket).of_type(target.type_tag, key)
        await handle.disable()
        return target

    target = with_client(config, dc, level, timeout, act)
    done(json_output, key, f"the {target.type_tag} {shown(key)} is off" if target.caveat else f"{shown(key)} is off")
    target.warn()


def score(
    key: Key,
    member: _Member,
    number: Annotated[str | None, typer.Argument(help="The new score; put -- before a negative one.")] = None,
    is_added: Annotated[bool, typer.Option("--add", help="Add the number to the member's score.")] = False,
    bucket: BucketName = DEFAULT_BUCKET,
    text: AsText = False,
    ttl: Ttl = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Read, set or increment a board member's score.

    Prints the resulting score. Exits with 1 if there is no such member.
    """
    if number is None and (is_added or ttl is not None):
        raise InvalidRequest("--add and --ttl need a number")
    who = parsed_member(member, text)

    async def act(client: Client) -> Number | None:
        board = client.bucket(bucket).board(key)
        if number is not None:
            await (board.increment if is_added else board.set)(who, parsed_number(number), ttl=ttl)
        found = await board.score(who)
        if found is None:
            await note_other_types(client.bucket(bucket), key, "board")
        return found

    value = with_client(config, dc, level, timeout, act)
    if json_output:
        as_json({**named(key), "member": who, "score": value})
    elif value is None and number is None:
        complain(f"{shown(key)} has no member {member_text(who)}")
    else:
        say(str(value))
    if value is None and number is None:
        raise typer.Exit(EXIT_NO)


def ranking(
    key: Key,
    start: Annotated[int | None, typer.Option("--from", help="The first rank; 0 is the highest score.")] = None,
    stop: Annotated[
        int | None, typer.Option("--to", help="End rank (exclusive); negative counts from the end.")
    ] = None,
    low: Annotated[float | None, typer.Option(help="Minimum score (inclusive).", callback=no_nan)] = None,
    high: Annotated[float | None, typer.Option(help="Maximum score (inclusive).", callback=no_nan)] = None,
    bucket: BucketName = DEFAULT_BUCKET,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Print a board's ranks, members and scores.

    Exits with 1 if there are none.
    """
    if (start is not None or stop is not None) and (low is not None or high is not None):
        raise InvalidRequest("the range must be given by rank (--from, --to) or by score (--low, --high), not by both")

    async def act(client: Client) -> list[Ranked]:
        section = Section(-math.inf if low is None else low, math.inf if high is None else high, start, stop)
        rows = await read_section(ref_of(client.bucket(bucket).board(key)), section)
        if not rows:
            await note_other_types(client.bucket(bucket), key, "board")
        return [(rank, element_value(member, CBOR), value) for rank, member, value in rows]

    found = with_client(config, dc, level, timeout, act)
    if json_output:
        as_json([dict(zip(RANKING, row, strict=True)) for row in found])
    elif found:
        print_ranking(found)
    else:
        complain(
            f"{shown(key)} has no members in that range"
            if start or stop or low or high
            else f"{shown(key)} has no members"
        )
    if not found:
        raise typer.Exit(EXIT_NO)
