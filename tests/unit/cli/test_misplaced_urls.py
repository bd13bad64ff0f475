"""A URL in the place of a name is refused, and its password is not printed."""

import pytest
from typer.testing import CliRunner

from crdtkv.cli.app import app
from crdtkv.errors import InvalidKey, InvalidRequest
from crdtkv.ids import check_name

URL = "redis://ann:secret@localhost/0"


@pytest.mark.parametrize(
    "line",
    [
        "import records.jsonl --bucket",
        "get k --dc",
        "bucket show",
        "backup export copies/ -b carts -b",
        "backup restore copies/ -b",
        "backup undelete copies/ -b",
        "backup follow copies/ --dc",
    ],
)
def test_a_command_refuses_it_before_it_does_anything(line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InvalidRequest, match=r"^[-\w]+ must be a name, not a URL$"):
        CliRunner().invoke(app, [*line.split(), URL], catch_exceptions=False)


@pytest.mark.parametrize("url", [URL, URL.encode(), "ann:secret@localhost", "localhost,password=secret"])
def test_the_client_does_not_quote_it(url):
    with pytest.raises(InvalidKey) as caught:
        check_name("bucket", url)
    assert "secret" not in str(caught.value)
