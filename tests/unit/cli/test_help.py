"""Command summaries fit an 80-column terminal."""

import pytest
from typer.main import get_command

from crdtkv.cli.app import app

PROGRAM = get_command(app)
GROUPS = [PROGRAM, *(command for command in PROGRAM.commands.values() if hasattr(command, "commands"))]
#: Click leaves a margin of two columns.
WIDTH = 80 - 2


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.name)
def test_every_summary_is_a_whole_sentence_on_one_line(group):
    context = group.make_context(group.name, [], resilient_parsing=True, terminal_width=WIDTH)
    lines = {" ".join(line.split()) for line in group.get_help(context).splitlines()}
    summaries = {
        f"{name} {' '.join(command.help.split()).partition('. ')[0].removesuffix('.')}."
        for name, command in group.commands.items()
    }
    assert summaries - lines == set()
