"""`field`: one field of a map, read or written. `update`: several fields, changed atomically.

A path is the type and name of a field, after those of the maps that contain it: `register:name`,
`map:address/register:street`. Only maps have fields, so a slash in any other name is a part of that name.
"""

import re
from typing import Annotated, Any

import typer

from crdtkv.cli.arguments import either, parsed_member, parsed_number, parsed_value, typed_bytes
from crdtkv.cli.data.other_types import note_other_types, others_with
from crdtkv.cli.data.removal import absent_among, distinct, if_readable, warn_of_absent
from crdtkv.cli.options import CONFIG, AsText, BucketName, ConfigFile, Datacenter, Json, Key, LevelText, Timeout, Ttl
from crdtkv.cli.output import EXIT_NO, complain, done, escaped, named, shown
from crdtkv.cli.session import with_client
from crdtkv.cli.showing import print_read
from crdtkv.client.bucket import Bucket
from crdtkv.client.client import Client
from crdtkv.client.container import Container, MapHandle
from crdtkv.client.entry import ValueEntry
from crdtkv.client.handles import Handle
from crdtkv.crdt.map import FIELD_TYPES
from crdtkv.errors import InvalidRequest
from crdtkv.ids import DEFAULT_BUCKET

#: By type, the operations on a field besides `get` and `delete`, and their arguments.
_WRITES: dict[str, dict[str, str]] = {
    "register": {"put": "VALUE"},
    "lww": {"put": "VALUE"},
    "counter": {"increment": "[NUMBER]", "decrement": "[NUMBER]"},
    "set": {"add": "MEMBER…", "remove": "MEMBER…"},
    "rwset": {"add": "MEMBER…", "remove": "MEMBER…"},
    "gset": {"add": "MEMBER…"},
    "flag": {"enable": "", "disable": ""},
    "dwflag": {"enable": "", "disable": ""},
    "maxreg": {"set": "NUMBER"},
    "minreg": {"set": "NUMBER"},
    "hll": {"add": "MEMBER…"},
    "board": {"set": "MEMBER NUMBER", "increment": "MEMBER [NUMBER]", "remove": "MEMBER"},
    "map": {},
}
_WITHOUT_TTL = ("remove", "disable", "delete")
_END_OF_MAP = re.compile(rf"/(?=(?:{'|'.join(_WRITES)}):)")


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    app.command()(field)
    app.command()(update)


def field(
    key: Key,
    path: Annotated[str, typer.Argument(help="The field: register:name, or map:address/register:street.")],
    operation: Annotated[str, typer.Argument(help="get, delete, or an operation of its type, such as put.")],
    arguments: Annotated[
        list[str] | None, typer.Argument(help="Operation arguments: a value, members or a number.")
    ] = None,
    bucket: BucketName = DEFAULT_BUCKET,
    text: AsText = False,
    ttl: Ttl = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Read or write one field of a map.

    `get` exits with 1 if the field does not exist.
    """
    fields = fields_on(path)
    type_tag = fields[-1][0]
    values = parsed(type_tag, operation, arguments or [], text)
    times: dict[str, float | None] = {} if operation in ("get", *_WITHOUT_TTL) else {"ttl": ttl}
    if ttl is not None and not times:
        raise InvalidRequest(f"{operation} takes no --ttl")

    name = f"{escaped(path)} of {shown(key)}"

    async def read(client: Client) -> ValueEntry[Any]:
        entry = await field_of(client.bucket(bucket), key, fields).entry()
        if not entry.exists:
            await _note_namesakes(client.bucket(bucket), key, fields)
        return entry

    async def write(client: Client) -> tuple[bool | None, list[Any] | None]:
        """Return whether a field to delete existed, and which members to remove did not."""
        handle = field_of(client.bucket(bucket), key, fields)
        before = await if_readable(handle.entry()) if operation == "delete" else None
        absent = await absent_among(handle, distinct(values)) if operation == "remove" else None
        await getattr(handle, operation)(*values, **times)
        if absent or (before is not None and not before.exists):
            await _note_namesakes(client.bucket(bucket), key, fields)
        return None if before is None else before.exists, absent

    if operation == "get":
        entry = with_client(config, dc, level, timeout, read)
        if not print_read(type_tag, name, {**named(key), "field": path}, entry, json_output):
            raise typer.Exit(EXIT_NO)
        return
    existed, absent = with_client(config, dc, level, timeout, write)
    if operation == "delete":
        told = f"nothing to delete: {name} has no value" if existed is False else f"deleted {name}"
        done(json_output, key, told, field=path, deleted=existed)
    else:
        is_vain = absent is not None and len(absent) == len(distinct(values))
        done(json_output, key, f"nothing to remove from {name}" if is_vain else f"wrote {name}", field=path)
        warn_of_absent(name, absent)


def update(
    key: Key,
    put: Annotated[list[str] | None, typer.Option(metavar="NAME=VALUE", help="Write a register.")] = None,
    increment: Annotated[list[str] | None, typer.Option(metavar="NAME=NUMBER", help="Add to a counter.")] = None,
    add: Annotated[list[str] | None, typer.Option(metavar="NAME=MEMBER", help="Add a member to a set.")] = None,
    remove: Annotated[list[str] | None, typer.Option(metavar="NAME=MEMBER", help="Remove a member from a set.")] = None,
    delete: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Delete a field of any type.")] = None,
    bucket: BucketName = DEFAULT_BUCKET,
    text: AsText = False,
    ttl: Ttl = None,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    level: LevelText = None,
    timeout: Timeout = 5.0,
    json_output: Json = False,
) -> None:
    """Change several fields of a map atomically.

    Each option can be repeated. Removals take effect first.
    """
    changes: dict[str, Any] = {
        "put": {name: parsed_value(values[-1], text) for name, values in _by_name("put", put)},
        "increment": {name: sum(map(parsed_number, values)) for name, values in _by_name("increment", increment)},
        "delete": [typed_bytes(name) for name in delete or ()],
    }
    for option, given in (("add", add), ("remove", remove)):
        changes[option] = {name: [parsed_member(one, text) for one in some] for name, some in _by_name(option, given)}
    if not any(changes.values()):
        raise InvalidRequest("update needs at least one of --put, --increment, --add, --remove and --delete")

    async def act(client: Client) -> tuple[list[bytes], dict[bytes, list[Any]]]:
        handle = client.bucket(bucket).map(key)
        absent = await _absent_in(handle, changes["delete"], changes["remove"])
        await handle.update(**changes, ttl=ttl)
        if absent[0] or any(absent[1].values()):
            await note_other_types(client.bucket(bucket), key, "map")
        return absent

    names, members = with_client(config, dc, level, timeout, act)
    is_vain = not (put or increment or add) and (names, members) == (changes["delete"], changes["remove"])
    done(json_output, key, f"nothing to remove from {shown(key)}" if is_vain else f"updated {shown(key)}")
    if names:
        complain(f"the map {shown(key)} has no field {', '.join(map(shown, names))}")
    for name, absent in members.items():
        warn_of_absent(f"set:{shown(name)} of {shown(key)}", absent)


async def _note_namesakes(bucket: Bucket[Any], key: str, fields: list[tuple[str, str]]) -> None:
    """Name the other types of a field in which nothing was found, or else those of its key."""
    *parents, (type_tag, name) = fields

    async def exists(other: str) -> bool:
        return other in FIELD_TYPES and (await field_of(bucket, key, [*parents, (other, name)]).entry()).exists

    if found := await others_with(exists, type_tag):
        complain(f"the field {shown(name)} exists as {' and as '.join(found)}, but only the type {type_tag} was read")
    else:
        await note_other_types(bucket, key, "map")


async def _absent_in(
    handle: MapHandle, names: list[bytes], members: dict[bytes, list[Any]]
) -> tuple[list[bytes], dict[bytes, list[Any]]]:
    """Return the fields, and the members of its sets, that a map does not have; none once it cannot be read."""
    absent_names: list[bytes] = []
    absent_members: dict[bytes, list[Any]] = {}
    for name in names:
        if (exists := await if_readable(handle.contains(name))) is None:
            return [], {}
        absent_names += [] if exists else [name]
    for name, some in members.items():
        if (absent := await absent_among(handle.set(name), some)) is None:
            return [], {}
        absent_members[name] = absent
    return absent_names, absent_members


def _by_name(option: str, given: list[str] | None) -> list[tuple[bytes, list[str]]]:
    """Group the values of `NAME=VALUE` options by name."""
    found: dict[bytes, list[str]] = {}
    for one in given or ():
        name, equals, value = one.partition("=")
        if not equals:
            raise InvalidRequest(f"--{option} takes NAME=VALUE, not {one!r}")
        found.setdefault(typed_bytes(name), []).append(value)
    return [*found.items()]


def fields_on(path: str) -> list[tuple[str, str]]:
    """Return the types and names of the fields on a path.

    Raises:
        InvalidRequest: it is no path.
    """
    fields: list[tuple[str, str]] = []
    rest = path
    while True:
        type_tag, colon, name = rest.partition(":")
        if not colon or not name or type_tag not in FIELD_TYPES:
            raise InvalidRequest(
                f"a path must be type:name, e.g. register:name or map:address/register:street, not {path!r}; the types "
                f"are {', '.join(FIELD_TYPES)}"
            )
        end = _END_OF_MAP.search(name) if type_tag == "map" else None
        if end is None:
            return [*fields, (type_tag, name)]
        fields.append((type_tag, name[: end.start()]))
        rest = name[end.end() :]


def field_of(container: Container, key: str, fields: list[tuple[str, str]]) -> Handle[Any]:
    """Return the handle of a field of a map."""
    inside = container.map(key)
    for _, name in fields[:-1]:
        inside = inside.map(name)
    return inside.of_type(*fields[-1])


def parsed(type_tag: str, operation: str, arguments: list[str], as_text: bool = False) -> list[Any]:
    """Return the arguments of an operation as values.

    Raises:
        InvalidRequest: the type has no such operation, or the operation takes other arguments.
    """
    shapes = {"get": "", **_WRITES[type_tag], "delete": ""}
    if operation not in shapes:
        raise InvalidRequest(f"a {type_tag} operation must be {either(tuple(shapes))}, not {operation!r}")
    words = shapes[operation].split()
    least = sum(not word.startswith("[") for word in words)
    many = words[-1:] * (len(arguments) - len(words)) if shapes[operation].endswith("…") else []
    if not least <= len(arguments) <= len(words) + len(many):
        raise InvalidRequest(
            f"{operation} of a {type_tag} takes {shapes[operation] or 'no arguments'}, got {arguments!r:.60}"
        )
    return [_parsed_one(word, argument, as_text) for word, argument in zip([*words, *many], arguments, strict=False)]


def _parsed_one(word: str, argument: str, as_text: bool) -> Any:
    match word.strip("[]…"):
        case "NUMBER":
            return parsed_number(argument)
        case "MEMBER":
            return parsed_member(argument, as_text)
    return parsed_value(argument, as_text)
