"""Every decoder accepts damaged input, or refuses it.

`python -m tests.fuzz` searches for longer; what it has found is tried here again.
"""

from pathlib import Path
from random import Random

import pytest

from tests.fuzz.targets import TARGETS, check
from tests.randomness import generator

INPUTS = Path(__file__).parent / "inputs"
RUNS = 1500
#: Parsing a configuration takes a hundred times as long as parsing a message.
SLOW = {"configuration": 100}


def mutated(random: Random, data: bytes, other: bytes) -> bytes:
    """Return an input with some bytes changed, removed, repeated or taken from another one."""
    for _ in range(random.randint(1, 4)):
        start = random.randrange(len(data) + 1)
        end = min(len(data), start + random.choice((1, 1, 2, 8)))
        piece = random.choice((random.randbytes(end - start), b"", 2 * data[start:end], other[start:end]))
        data = data[:start] + piece + data[end:]
    return data


@pytest.mark.long
@pytest.mark.parametrize("name", TARGETS)
def test_damaged_input_is_accepted_or_refused(name: str) -> None:
    seeds, random = TARGETS[name].seeds, generator()
    for seed in seeds:
        TARGETS[name].run(seed)
    for _ in range(SLOW.get(name, RUNS)):
        data = mutated(random, random.choice(seeds), random.choice(seeds))
        try:
            check(name, data)
        except Exception as error:
            raise AssertionError(f"{name}: {data!r}") from error


@pytest.mark.parametrize("file", sorted(INPUTS.glob("[!.]*")), ids=lambda file: file.name[:40])
def test_what_was_found_before(file: Path) -> None:
    check(file.name.partition(".")[0].replace("-", " "), file.read_bytes())
