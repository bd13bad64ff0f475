"""What TLS costs: puts and gets of `one_datacenter.py` with and without it, in turns.

Prints the operations per second of both (medians of the rounds) and their ratio.

Run: python benchmarks tls [--rounds 3] [--seconds 4] [--workers 1,64,256]
"""

import argparse
import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median

MEASURE = Path(__file__).parent / "one_datacenter.py"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--workers", default="1,64,256")
    arguments = parser.parse_args()
    rates: defaultdict[tuple[str, int], dict[bool, list[float]]] = defaultdict(lambda: {False: [], True: []})
    for number in range(arguments.rounds):
        for is_secure in (False, True) if number % 2 == 0 else (True, False):
            command = [sys.executable, str(MEASURE), "--json", "--seconds", str(arguments.seconds)]
            command += ["--workers", arguments.workers, *(["--secure"] if is_secure else [])]
            printed = subprocess.run(command, check=True, capture_output=True, text=True).stdout
            for row in json.loads(printed):
                rates[row["operation"], row["workers"]][is_secure].append(row["operations_per_s"])
    print("| operation | workers | open, 1/s | TLS, 1/s | ratio |\n|---|---|---|---|---|")
    for (operation, workers), found in rates.items():
        plain, secure = median(found[False]), median(found[True])
        print(f"| {operation} | {workers} | {plain:,.0f} | {secure:,.0f} | {secure / plain:.2f} |")


if __name__ == "__main__":
    main()
