"""The help text of every verb."""

from typing import Any

from typer.main import get_command
from typer.testing import CliRunner

from crdtkv.cli.app import app

COLUMNS = "100"


def sections() -> list[str]:
    """Return a section for each verb, in the order of `crdtkv --help`."""
    return [f"## {verb}\n\n```text\n{help_of(verb)}\n```\n" for verb in verbs()]


def verbs() -> list[str]:
    """Return the names of all verbs, those of groups as `backup create`."""
    commands: dict[str, Any] = get_command(app).commands  # type: ignore[attr-defined]
    return [
        path
        for name, command in commands.items()
        for path in [name, *(f"{name} {inner}" for inner in getattr(command, "commands", ()))]
    ]


def help_of(verb: str) -> str:
    """Return what `crdtkv VERB --help` prints."""
    outcome = CliRunner().invoke(app, [*verb.split(), "--help"], prog_name="crdtkv", env={"COLUMNS": COLUMNS})
    assert outcome.exit_code == 0, outcome.output
    return outcome.output.strip()
