"""Without concurrency, commands on one key give the same replies and data singly, in `MULTI` and in a script."""

import re
import time

from crdtkv.sim.world.stored import violated
from tests.services.redis_episodes import DUMPS, WORDS, Episode, are_same

from .stage import FORMS

#: Longer than some times to live of an episode, and shorter than others.
DEFAULT_TTL_S = 2500
_KEY = b"<key>"
#: Lua has only doubles, and a counter has another range than a string.
_HUGE = re.compile(rb"-?\d{17,}")
_WRITES_STRING = re.compile(rb"(P|M|GET)?SET.*|(IN|DE)CR.*|APPEND")


async def check_law(redis, random, name, has_default_ttl, count=24):
    """Run an episode on one key for each form, in groups of random length; return the number of commands."""
    episode = Episode(random, "")
    episode.keys = 3 * [_KEY]
    times = {
        b"%d" % at: b"%d" % ((int(time.time()) + 50_000 + 9000 * number + scale) * scale)
        for word, scale in (("when", 1), ("whenms", 1000))
        for number, at in enumerate(WORDS[word][0])
    }
    left = [[times.get(word, word) for word in words] for words in episode.commands(count) if _KEY in words]
    left = [words for words in left if not any(map(_HUGE.fullmatch, words))]
    total = len(left)
    if has_default_ttl and any(_WRITES_STRING.fullmatch(words[0].upper()) for words in left):
        # A stored string does not show whether its expiry is the default, which `EXPIRE NX` replaces.
        left = [[word for word in words if word != b"NX" or b"EXPIRE" not in words[0]] for words in left]

    async def compare(commands, forms):
        results = []
        for own, form in zip(FORMS, forms, strict=True):
            key = f"{name}:{own}".encode()
            mark, replies = await redis.replies(form, [[word.replace(_KEY, key) for word in one] for one in commands])
            results.append(replies)
            if mark != "*" or not all(map(are_same, commands, results[0], replies)):
                violated("one law", f"{commands!s:.600}\n  singly: {results[0]!s:.600}\n  {own}: {replies!s:.600}")
        return results[0]

    while left:
        length = random.randint(2, 6)
        await compare(left[:length], FORMS)
        del left[:length]
        (_, kind), _ = await compare([[b"TYPE", _KEY], [b"TTL", _KEY]], 3 * ["singly"])
        dump, *options = DUMPS.get(kind, "GET").encode().split()
        await compare([[dump, _KEY, *options]] + [[b"PFCOUNT", _KEY]] * (kind == b"string"), 3 * ["singly"])
    return total
