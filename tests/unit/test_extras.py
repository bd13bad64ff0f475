"""The package without extras: the client, and the verbs that speak to a cluster."""

import sys

import pytest

from crdtkv.errors import ConfigError
from crdtkv.runtime.extras import require
from tests.without_extras import program, without_extras


@pytest.mark.long
def test_the_clients_and_the_program_need_no_extra() -> None:
    done = without_extras("import crdtkv, crdtkv.sync")
    assert (done.returncode, done.stderr) == (0, "")
    assert program("--help").returncode == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("verb", "extra"),
    [
        ("up", "server"),
        ("node eu-1 --insecure", "server"),
        ("demo", "server"),
        ("stream ls", "server"),
        ("cert create-ca", "tls"),
    ],
)
def test_a_verb_that_needs_an_extra_names_it(verb: str, extra: str) -> None:
    done = program(*verb.split())
    assert done.returncode == 2
    assert done.stderr.splitlines()[-1].endswith(
        f"is missing: run pip install '.[{extra}]' in the crdtkv source directory, "
        f"or pip install 'PATH.whl[{extra}]' with its wheel"
    )


def test_a_partly_installed_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "uvicorn", None)
    with pytest.raises(ConfigError, match=r"'uvicorn' is missing.*server"):
        require("server")
