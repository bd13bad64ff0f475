"""The program as a whole."""

import shlex
from importlib.metadata import version
from typing import Any

import pytest
from typer.main import get_command
from typer.testing import CliRunner

import crdtkv
from crdtkv.cli.app import app
from crdtkv.cli.examples import _EXAMPLES
from crdtkv.version import BUILD


def test_the_program_says_its_version_and_build() -> None:
    done = CliRunner().invoke(app, ["--version"])
    assert (done.exit_code, done.stdout) == (0, f"crdtkv {crdtkv.__version__} ({BUILD})\n")
    assert crdtkv.__version__ == version("crdtkv")


EXAMPLES = _EXAMPLES.split("\n")[1:-1]
PROGRAM = get_command(app)


@pytest.mark.parametrize("example", EXAMPLES)
def test_every_example_is_a_valid_call(example: str) -> None:
    command: Any = PROGRAM
    context, arguments = command.make_context("crdtkv", shlex.split(example)), shlex.split(example)
    while hasattr(command, "commands"):
        name, command, arguments = command.resolve_command(context, arguments)
        context = command.make_context(name, arguments, parent=context)


def test_every_verb_has_one_example() -> None:
    def verbs(command: Any) -> int:
        return sum(map(verbs, command.commands.values())) if hasattr(command, "commands") else 1

    assert verbs(get_command(app)) == len(EXAMPLES)


def test_a_mistyped_verb_gets_the_nearest_ones() -> None:
    done = CliRunner().invoke(app, ["statsu"])
    assert done.exit_code == 2
    assert "did you mean stats or status?" in done.output


def test_the_manual_page_has_every_verb_and_no_other_instructions_than_its_own() -> None:
    lines = CliRunner().invoke(app, ["man"]).stdout.splitlines()
    assert len([line for line in lines if line.startswith(".SS crdtkv ")]) == len(EXAMPLES)
    instructions = {line.split()[0] for line in lines if line[:1] in (".", "'")}
    assert instructions == {".TH", ".SH", ".SS", ".B", ".I", ".PP", ".TP"}


@pytest.mark.parametrize("group", ["backup", "bucket", "cert", "stream"])
def test_list_and_ls_are_one_verb(group: str) -> None:
    assert [CliRunner().invoke(app, [group, verb, "--help"]).exit_code for verb in ("list", "ls")] == [0, 0]


def test_a_verb_without_its_group_points_there() -> None:
    assert "did you mean `backup restore`?" in CliRunner().invoke(app, ["restore", "copies/"]).output


@pytest.mark.parametrize(
    "words",
    [
        "undelete ./backups --bucket a --bucket b",
        "undelete ./backups --bucket a --prefix x --prefix y",
        "restore ./backups --prefix x --prefix y",
        "export ./backups --prefix x --prefix y",
    ],
)
def test_a_recovery_ignores_no_selection_in_silence(words):
    error = CliRunner().invoke(app, ["backup", *words.split()]).exception
    assert f"{words.split()[-2]} takes one value" in str(error)
