"""The conditions of `put` and `delete`, and `modify`."""

import subprocess
from typing import Annotated, Any

import typer

from crdtkv.cli.arguments import only_for, parsed_value
from crdtkv.cli.options import CONFIG, BucketName, ConfigFile, Datacenter, Json, Key, Timeout, Ttl
from crdtkv.cli.output import EXIT_NO, as_json, complain, named, say, shown, value_text
from crdtkv.cli.session import with_client
from crdtkv.cli.showing import WITH_SIBLINGS, fields_of
from crdtkv.client.bucket import Bucket
from crdtkv.client.client import Client
from crdtkv.client.conditional import ConditionalResult
from crdtkv.encoding import cbor, strict_json
from crdtkv.encoding.json_text import plain
from crdtkv.errors import InvalidRequest, ProtocolError
from crdtkv.ids import DEFAULT_BUCKET

IfVersion = Annotated[
    str | None, typer.Option(metavar="VERSION", help="Only if the key still has this version, from get --json.")
]
KeepTtl = Annotated[bool, typer.Option("--keep-ttl", help="Keep the expiry of the value that is replaced.")]


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(modify)


def expected_of(if_absent: bool, version: str | None, type_tag: str, level: str | None) -> list[object] | None:
    """Return the writes that a key must hold according to the options, None if there is no condition."""
    if not if_absent and version is None:
        return None
    if if_absent and version is not None:
        raise InvalidRequest("--if-absent and --if-version exclude each other")
    if level is not None:
        raise InvalidRequest("a conditional write always needs a majority of the replicas: omit --level")
    only_for("a condition", type_tag, WITH_SIBLINGS)
    try:
        writes = [] if version is None else cbor.decode_text(version)
    except ProtocolError:
        writes = None
    if type(writes) is not list or [type(part) for part in writes] != [str, int] * (len(writes) // 2):
        raise InvalidRequest(f"--if-version must be the version that get --json prints, not {version!r:.40}")
    return writes


def values_in(client: Client, bucket: str, type_tag: str) -> Bucket[Any]:
    """Return the registers or the last-writer-wins values of a bucket."""
    keys: Bucket[Any] = client.bucket(bucket)
    return keys.lww() if type_tag == "lww" else keys


def report(result: ConditionalResult[Any], key: str, type_tag: str, text: str, json_output: bool) -> None:
    """Print the outcome of a conditional write; exit with 1 if the condition did not hold."""
    entry = result.entry
    if json_output:
        as_json({**named(key), "ok": result.applied, "exists": entry.exists, **fields_of(type_tag, entry)})
    elif result.applied:
        say(text)
    else:
        found = f"the value {value_text(entry.value)}" if entry.exists else "no value"
        complain(f"the condition does not hold: {shown(key)} has {found}")
    if not result.applied:
        raise typer.Exit(EXIT_NO)


def modify(
    key: Key,
    command: Annotated[list[str], typer.Argument(help="A program and its arguments; put -- before it.")],
    bucket: BucketName = DEFAULT_BUCKET,
    type_tag: Annotated[str, typer.Option("--type", "-t", help="register or lww.")] = "register",
    default: Annotated[str, typer.Option(help="The program's input if the key has no value.")] = "null",
    ttl: Ttl = None,
    keep_ttl: KeepTtl = False,
    config: ConfigFile = CONFIG,
    dc: Datacenter = None,
    timeout: Timeout = 10.0,
    json_output: Json = False,
) -> None:
    """Change a value atomically with a program, and print it.

    The program reads the value as one line of JSON, and prints the new one. It runs again if the key changes meanwhile.
    If it fails or prints nothing, nothing is written.
    """
    only_for("modify", type_tag, WITH_SIBLINGS)
    absent = parsed_value(default)

    async def act(client: Client) -> Any:
        return await values_in(client, bucket, type_tag).modify(
            key, lambda value: _filtered(value, command, timeout), default=absent, ttl=ttl, keep_ttl=keep_ttl
        )

    value = with_client(config, dc, None, timeout, act)
    if json_output:
        as_json({**named(key), "value": value})
    else:
        say(value_text(value))


def _filtered(value: Any, command: list[str], timeout_s: float) -> Any:
    """Return the value that a program makes of another one."""
    text = strict_json.dumps(plain(value))
    if parsed_value(text) != value:
        raise InvalidRequest("JSON cannot represent the value, so it would be damaged: nothing was written")
    try:
        done = subprocess.run(  # noqa: S603 - the user's own command
            command, input=f"{text}\n".encode(), stdout=subprocess.PIPE, timeout=timeout_s, check=False
        )
        output = done.stdout.decode().strip()
    except (OSError, subprocess.TimeoutExpired, UnicodeDecodeError) as error:
        raise InvalidRequest(f"{command[0]} failed, and nothing was written: {error}") from None
    if done.returncode or not output:
        reason = f"exited with {done.returncode}" if done.returncode else "printed no value"
        raise InvalidRequest(f"{command[0]} {reason}: nothing was written")
    return parsed_value(output)
