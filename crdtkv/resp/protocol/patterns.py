r"""The glob patterns of Redis: `*`, `?`, `[abc]`, `[^a-c]`, and `\` before any of these."""

import re
from collections.abc import Callable

Matcher = Callable[[bytes], object]

_TOKEN = re.compile(rb"\\(.)|\[(\^?+)((?:\\.|[^\]])*+)\]?|(.)", re.DOTALL)
_IN_CLASS = re.compile(rb"\\(.)|(.)-(.)|(.)", re.DOTALL)


def matcher(pattern: bytes) -> Matcher:
    """Return a function whose result is true for the names that match."""
    runs = [b""]
    for token in _TOKEN.finditer(pattern):
        escaped, negation, members, plain = token.groups()
        if plain == b"*":
            runs.append(b"")
        elif members is not None:
            runs[-1] += _class_of(members, bool(negation))
        else:
            runs[-1] += b"." if plain == b"?" else re.escape(escaped or plain)
    # The earliest match of a run between two stars is as good as any, so nothing is tried twice.
    middle = b"".join(b"(?>.*?%b)" % run for run in runs[1:-1] if run)
    return re.compile(runs[0] + middle + (b".*" + runs[-1] if runs[1:] else b""), re.DOTALL).fullmatch


def _class_of(members: bytes, is_negated: bool) -> bytes:
    spans = [
        sorted(first + last or 2 * (escaped or plain)) for escaped, first, last, plain in _IN_CLASS.findall(members)
    ]
    if not spans:
        return b"." if is_negated else b"(?!)"
    return b"[%b%b]" % (b"^" * is_negated, b"".join(rb"\x%02x-\x%02x" % (low, high) for low, high in spans))
