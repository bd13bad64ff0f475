"""The times of an archive in messages."""

from datetime import UTC, datetime, timedelta


def shown_time(at_ms: int) -> str:
    """Return a time in UTC, as `--at` accepts it."""
    at = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=at_ms)
    return at.isoformat(timespec="milliseconds").replace("+00:00", "Z")
