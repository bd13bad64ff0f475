"""`RedisServer`: what a Redis or Valkey says about itself, and whether a scan of it finds all of the user's data.

A server may refuse `INFO` or `HELLO`, so each fact is taken from whichever has it.
"""

import re
from collections.abc import Iterator


class RedisServer:
    """The answers to `INFO` and `HELLO 2` at one moment; either may be an error."""

    def __init__(self, info: object, hello: object, database: int) -> None:
        text = info.decode(errors="replace") if isinstance(info, bytes) else ""
        self._info: dict[str, str] = dict(re.findall(r"(?m)^(\w+):([^\r\n]*)", text))
        self._hello = dict(zip(hello[::2], hello[1::2], strict=False)) if isinstance(hello, list) else {}
        self._database = database

    @property
    def is_sentinel(self) -> bool:
        """Whether it only watches other servers."""
        return "sentinel_masters" in self._info or self._hello.get(b"mode") == b"sentinel"

    @property
    def has_field_ttls(self) -> bool | None:
        """Whether a hash in the database has a field that expires; None if the server does not say."""
        counts = self._info.get(f"db{self._database}")
        return None if counts is None else bool(re.search(r"(subexpiry|keys_with_volatile_items)=[1-9]", counts))

    def notes(self) -> Iterator[str]:
        """Yield what is left to other imports, and what cannot be checked."""
        for name, counts in self._info.items():
            found = re.match(r"db(\d+):keys=(\d+)", f"{name}:{counts}")
            if found and int(found[1]) != self._database:
                yield f"database {found[1]} has {int(found[2]):,} keys too: import it separately"
        if not self._info:
            yield "INFO is refused: check for keys in other databases"
            if not self._hello:
                yield "HELLO is refused too: check that this is neither a replica nor one node of a Redis Cluster"
            elif self._hello.get(b"role") == b"replica":
                yield "this is a replica: check that it is up to date, or import from its primary"

    def gaps_since(self, before: "RedisServer") -> Iterator[str]:
        """Yield the reasons why a scan from `before` until now may have missed data."""
        if self._info.get("cluster_enabled") == "1" or self._hello.get(b"mode") == b"cluster":
            yield "this is one node of a Redis Cluster: import from each of its primaries"
        if "down" in (before._info.get("master_link_status"), self._info.get("master_link_status")):
            yield "this replica was cut off from its primary: import from the primary, or promote the replica"
        if self._identity != before._identity:  # a cursor means nothing to another process
            yield "the server or the connection was replaced during the scan: run the import again"

    @property
    def _identity(self) -> object:
        return self._info.get("run_id") or self._hello.get(b"id")
