"""List what a CI run has skipped; exit 1 if `allowed_skips.toml` does not allow all of it.

The argument is a file with one line for each skipped test or tool: its name, a tab, and the reason.
"""

import sys
import tomllib
from collections import Counter, defaultdict
from pathlib import Path

allowed = tomllib.loads(Path(__file__).with_name("allowed_skips.toml").read_text())["skip"]
skipped: dict[str, Counter[str]] = defaultdict(Counter)
for line in Path(sys.argv[1]).read_text().splitlines():
    name, _, reason = line.partition("\t")
    skipped[reason][name.partition("[")[0]] += 1

status = 0
for reason, names in skipped.items():
    why = next((one["why"] for one in allowed if reason.startswith(one["reason"])), None)
    print(f"skipped {names.total()}: {reason}")
    print(f"  allowed: {why}" if why else "  NOT ALLOWED: install what is missing, or see .ci/allowed_skips.toml")
    for name, count in sorted(names.items()):
        print(f"    {name}" + (f" ({count} cases)" if count > 1 else ""))
    status |= why is None
sys.exit(status)
