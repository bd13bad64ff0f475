"""`man`: the manual page of the program, made from the help of all verbs.

Source: man(7), the macros of manual pages.
"""

from collections.abc import Iterator
from typing import Any

import typer

from crdtkv.cli.output import say
from crdtkv.version import VERSION

_HEAD = """.TH CRDTKV 1 "" "crdtkv {version}" "User Commands"
.SH NAME
crdtkv \\- a CRDT-based, geo-replicated key-value store
.SH SYNOPSIS
.B crdtkv
.I COMMAND
[\\fIOPTION\\fR]... [\\fIARGUMENT\\fR]...
.SH EXIT STATUS
0: success. 1: negative result, such as a missing key. 2: invalid arguments or configuration. 3: the cluster could not
complete the request.
.SH COMMANDS"""


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(man)


def man(context: typer.Context) -> None:
    """Print the manual page.

    View it with `crdtkv man | man -l -`.
    """
    say(_HEAD.format(version=VERSION))
    for verb in _verbs(context.find_root().command, ("crdtkv",)):
        say("\n".join(verb))


def _verbs(group: Any, path: tuple[str, ...]) -> Iterator[list[str]]:
    for name, command in group.commands.items():
        if hasattr(command, "commands"):
            yield from _verbs(command, (*path, name))
        else:
            yield _section(command, " ".join((*path, name)))


def _section(command: Any, name: str) -> list[str]:
    """Return the lines about one verb."""
    context = command.make_context(name, [], resilient_parsing=True)
    usage = " ".join(command.collect_usage_pieces(context))
    lines = [f".SS {_escaped(name)}", f".B {_escaped(name)}", _escaped(usage), ".PP"]
    lines += [_escaped(line) or ".PP" for line in (command.help or "").splitlines()]
    for parameter in command.get_params(context):
        if record := parameter.get_help_record(context):
            lines += [".TP", f".B {_escaped(record[0])}", _escaped(record[1])]
    return [*lines, ".PP", _escaped(command.epilog or "")]


def _escaped(text: str) -> str:
    """Return text that contains no instruction: a line of those begins with a point or an apostrophe."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{escaped}" if escaped[:1] in (".", "'") else escaped
