"""The `crdtkv` program: one typer application, one file per group of verbs.

Exit codes: 0 yes or done; 1 no (a key is absent, a cluster lags, a bounded counter has too little left); 2 the call or
the configuration is wrong; 3 the cluster could not do it (unavailable, timed out, unreachable).

Every error is one line on standard error, including unexpected ones; CRDTKV_DEBUG=1 prints their traceback.
"""

import os
import sys
import traceback
from difflib import get_close_matches
from typing import Annotated, Any

import typer
from typer.main import get_command_name

from crdtkv.cli import manual
from crdtkv.cli.cluster import (
    backups,
    buckets,
    certificates,
    data_loss,
    datacenters,
    erasing,
    node,
    partition,
    repair,
    ring_changes,
    scaling,
    up,
    upgrading,
)
from crdtkv.cli.data import (
    collections,
    conditional,
    expiry,
    fields,
    import_export,
    keys,
    ranges,
    redis_gateway,
    watching,
)
from crdtkv.cli.examples import example_of
from crdtkv.cli.observe import cluster_status, doctor, hot_keys, inspect, ping, statistics, streams, tools, top, torture
from crdtkv.cli.output import EXIT_CALL, EXIT_CLUSTER, EXIT_INTERRUPTED, EXIT_NO, complain, escaped, say
from crdtkv.errors import (
    ConfigError,
    CrdtkvError,
    InsufficientRights,
    InvalidKey,
    InvalidRequest,
    StorageError,
    UnknownBucket,
    ValueTooLarge,
)
from crdtkv.version import shown_version

#: The verbs in `--help`: a title, and the modules that register them.
SECTIONS: dict[str, tuple[Any, ...]] = {
    "Run a cluster": (up, node, partition, redis_gateway),
    "Read and write": (keys, conditional, expiry, ranges, collections, fields, watching, import_export),
    "Monitor": (ping, cluster_status, top, doctor, inspect, hot_keys, statistics, streams),
    "Change a cluster": (buckets, ring_changes, scaling, datacenters, upgrading, repair, data_loss),
    "Security and backups": (certificates, backups, erasing),
    "Measure and debug": (tools, torture),
    "Help": (manual,),
}
_SYNONYMS = {"list": "ls", "ls": "list"}


class _Group(typer.core.TyperGroup):
    """A group of verbs, such as `backup`."""

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Find a verb by its name or its synonym."""
        return self.commands.get(cmd_name) or self.commands.get(_SYNONYMS.get(cmd_name, ""))


class _Sections(typer.core.TyperGroup):
    """The program, whose help has its verbs in sections."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find a verb; if there is none of that name, the error names those in groups, or spelled alike."""
        if self.get_command(ctx, args[0]) is None and (alike := self._alike(ctx, args[0])):
            ctx.fail(f"No such command {args[0]!r}: did you mean {' or '.join(alike)}?")
        return super().resolve_command(ctx, args)

    def _alike(self, ctx: Any, verb: str) -> list[str]:
        groups = {name: group for name, group in self.commands.items() if isinstance(group, _Group)}
        inner = [f"`{name} {verb}`" for name, group in groups.items() if group.get_command(ctx, verb)]
        return ["scan", *inner] if verb in _SYNONYMS else inner or get_close_matches(verb, self.commands)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the verbs, section by section."""
        width = formatter.width - 6 - max(map(len, self.commands))
        for title, verbs in _verbs_of.items():
            with formatter.section(title):
                formatter.write_dl([(name, self.commands[name].get_short_help_str(width)) for name in verbs])


app = typer.Typer(
    name="crdtkv",
    cls=_Sections,
    help="A CRDT-based, geo-replicated key-value store.",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
)


def _show_version(is_wanted: bool) -> None:
    if is_wanted:
        say(f"crdtkv {shown_version()}")
        raise typer.Exit


@app.callback()
def _program(
    version: Annotated[
        bool, typer.Option("--version", help="Show the version and build.", is_eager=True, callback=_show_version)
    ] = False,
) -> None:
    """Take the options that stand before a verb."""


def _add_examples(verbs: typer.Typer, path: str = "") -> None:
    """Let the help of every verb, also of those in groups, end with an example."""
    for verb in verbs.registered_commands:
        name = verb.name or get_command_name(verb.callback.__name__)  # type: ignore[union-attr]
        verb.epilog = f"Example: crdtkv {example_of(path + name)}"
    for group in verbs.registered_groups:
        assert group.typer_instance is not None
        _add_examples(group.typer_instance, f"{group.name} ")


#: The names of the verbs in each section.
_verbs_of: dict[str, list[str]] = {}
for _title, _modules in SECTIONS.items():
    _before = len(app.registered_commands), len(app.registered_groups)
    for _module in _modules:
        _module.register(app)
    _new: list[Any] = [*app.registered_commands[_before[0] :], *app.registered_groups[_before[1] :]]
    _verbs_of[_title] = [one.name or get_command_name(one.callback.__name__) for one in _new]

for _group in app.registered_groups:
    _group.cls = _Group
_add_examples(app)

#: The environment variable that makes the program print the traceback of an unexpected error.
DEBUG = "CRDTKV_DEBUG"
_CALL_ERRORS = (ConfigError, InvalidKey, InvalidRequest, UnknownBucket, ValueTooLarge, StorageError)


def main() -> None:
    """Run the program; errors become one line and an exit code."""
    for stream in (sys.stdout, sys.stderr):  # a character that the terminal lacks is printed as its code
        stream.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    try:
        app()
    except KeyboardInterrupt:
        sys.exit(EXIT_INTERRUPTED)
    except Exception as error:
        sys.exit(_told(_cause_of(error)))


def _told(error: BaseException) -> int:
    """Print an error as one line, and return the exit code."""
    if isinstance(error, BrokenPipeError):
        _give_up_output()
        return 0
    if isinstance(error, CrdtkvError):
        complain(str(error))
        return _exit_code(error)
    if os.environ.get(DEBUG):
        traceback.print_exception(error)
    if isinstance(error, OSError):  # for instance a full disk behind standard output
        _give_up_output()
        complain(f"{error.filename or 'standard output'}: {error.strerror or error}")
        return EXIT_CALL
    complain(
        f"unexpected {type(error).__name__}: {escaped(str(error))}: this is a bug in crdtkv; set {DEBUG}=1, run it "
        "again, and report what it prints"
    )
    return EXIT_CLUSTER


def _cause_of(error: BaseException) -> BaseException:
    """Return the first error of a group: the others follow from it, or are similar."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def _give_up_output() -> None:
    """Keep the interpreter from writing buffered output to a closed pipe at exit."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, sys.stdout.fileno())


def _exit_code(error: CrdtkvError) -> int:
    if isinstance(error, InsufficientRights):
        return EXIT_NO
    return EXIT_CALL if isinstance(error, _CALL_ERRORS) else EXIT_CLUSTER
