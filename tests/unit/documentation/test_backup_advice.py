"""Advice to take a backup must work for every destination, including a directory that is written as a bare word."""

import re
from pathlib import Path

from typer.testing import CliRunner

from crdtkv.cli.app import app
from crdtkv.cli.cluster import backups
from crdtkv.errors import ConfigError

ROOT = Path(__file__).parents[3]
ADVICE = re.compile(r"(backup create [-\w ]*?)DEST(?:INATION)?\b")


def test_advised_commands_store_the_backup_at_the_destination(monkeypatch):
    opened = []

    def stop_at(place, may_be_new):
        opened.append(place)
        raise ConfigError("no cluster runs")

    monkeypatch.setattr(backups, "load", lambda path: None)
    monkeypatch.setattr(backups, "repository_at", stop_at)
    files = [path for pattern in ("crdtkv/**/*.py", "crdtkv/**/*.js", "docs/**/*.md") for path in ROOT.glob(pattern)]
    advised = {command: path for path in files for command in ADVICE.findall(path.read_text())}
    assert advised
    for command, path in advised.items():
        opened.clear()
        CliRunner().invoke(app, [*command.split(), "backups"])
        assert opened == ["backups"], f"{path}: `{command}backups` leaves the backup on the nodes' disks"
