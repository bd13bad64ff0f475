"""What a pass of `night` has done so far, kept in a file so that the next invocation continues it.

Results hold only for the code that produced them, so a change begins a new pass. The seed that last exposed each
planted bug is under version control: many changes leave its run as it was, and a search can take hundreds of runs.
"""

import hashlib
import json
import os
import subprocess
from dataclasses import asdict, dataclass, field
from pathlib import Path

ROOT = Path(__file__).parents[2]
EXPOSING_SEEDS = Path(__file__).with_name("exposing_seeds.json")
#: The documentation, and the seeds, which a pass updates.
NOT_CODE = ("*.md", "docs", f"*/{EXPOSING_SEEDS.name}")


@dataclass
class Progress:
    code: str
    first_seed: int
    #: By planted bug: the seed that last exposed it, the runs of this pass, and the outcome once there is one.
    exposed_by: dict[str, int] = field(default_factory=dict)
    searched: dict[str, int] = field(default_factory=dict)
    outcomes: dict[str, str] = field(default_factory=dict)
    #: By command: its exit status.
    commands: dict[str, int] = field(default_factory=dict)
    #: The runs without a planted bug.
    runs: int = 0
    operations: int = 0
    failures: list[str] = field(default_factory=list)
    counts: dict[str, int] = field(default_factory=dict)
    is_finished: bool = False

    @classmethod
    def begin(cls, code, first_seed):
        return cls(code, first_seed, json.loads(EXPOSING_SEEDS.read_text()))

    @classmethod
    def load(cls, path, code):
        """Return the saved pass if it is of this code."""
        saved = cls(**json.loads(path.read_text())) if path.exists() else None
        return saved if saved and saved.code == code else None

    @classmethod
    def resume(cls, path, code, first_seed):
        """Return the unfinished pass of this code, or a new one."""
        saved = cls.load(path, code)
        return saved if saved and not saved.is_finished else cls.begin(code, first_seed)

    def save(self, path):
        path.parent.mkdir(parents=True, exist_ok=True)
        _write(path, asdict(self))

    def save_seeds(self):
        _write(EXPOSING_SEEDS, self.exposed_by)


def _write(path, document):
    draft = path.with_name(path.name + ".new")
    draft.write_text(json.dumps(document, indent=1, sort_keys=True) + "\n")
    draft.replace(path)


def fingerprint(root=ROOT):
    """Return a digest of the files that Git does not ignore, except those `NOT_CODE`."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *(f":!{one}" for one in NOT_CODE)]
    digest = hashlib.sha256()
    for name in sorted(subprocess.check_output(command, cwd=root).split(b"\0")):
        if (path := root / os.fsdecode(name)).is_file():
            digest.update(name + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()
