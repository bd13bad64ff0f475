"""A development server's reloader leaves an embedded store to the process that serves."""

import pytest

from tests.services.test_embedded import python

APPLICATION = """
import os, crdtkv.sync
kv = crdtkv.sync.embedded("data")
print("start", starts := kv.counter("starts").increment(), flush=True)
if starts == 2:
    os._exit(0)
"""
RELOADERS = {
    "werkzeug": "from werkzeug._reloader import run_with_reloader; run_with_reloader(int)",
    "django": "from django.utils.autoreload import run_with_reloader; run_with_reloader(int)",
    "uvicorn": """
import subprocess, sys, uvicorn, uvicorn.supervisors
uvicorn.supervisors.ChangeReload.startup = lambda _: sys.exit(subprocess.call([sys.executable, "app.py"]))
uvicorn.run("app:app", reload=True, port=0)
""",
}


@pytest.mark.parametrize("reloader", RELOADERS)
def test_the_child_of_a_reloader_gets_the_directory(tmp_path, reloader):
    (tmp_path / "app.py").write_text(APPLICATION + RELOADERS[reloader])
    assert python("app.py", cwd=tmp_path).startswith("start 1\nstart 2\n")
