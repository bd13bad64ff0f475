"""`ClientAccess`: the clients of a node with certificates: who may connect, and what they may do.

It follows `access.yaml` and the certificates as the files change. Denials, and what operators change, go to the log
`crdtkv.audit`, one JSON object a line, with a hash of the key in the place of the key. There are at most ten lines of
each kind in ten seconds, and one for equal denials in a row; the metric `crdtkv_requests_forbidden_total` counts all.
"""

import asyncio
import json
import logging
import time
from collections import Counter
from collections.abc import Callable, Iterable
from datetime import UTC, datetime

from crdtkv.config.access import AccessConfig
from crdtkv.config.loader import load_access
from crdtkv.errors import ConfigError, Forbidden, Overloaded
from crdtkv.links.link import Link
from crdtkv.logs.log_text import LineRate
from crdtkv.logs.redaction import key_hash
from crdtkv.node.kernel.stats import Stats
from crdtkv.security.certificates import ACCESS, Certificates
from crdtkv.security.gate import Gate
from crdtkv.security.principal import NODE, Principal
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import BackupRequest, DatacenterRequest, RepairRequest, RingRequest, UpgradeRequest
from crdtkv.wire.messages import Message

LOOK_EVERY_S = 2.0
#: How long before its end a certificate is reported.
EXPIRES_SOON_S = 14 * 86_400
_CHANGES = (DatacenterRequest, RepairRequest, RingRequest, UpgradeRequest, BackupRequest, BucketRequest)

log = logging.getLogger("crdtkv.node")
audit = logging.getLogger("crdtkv.audit")


class ClientAccess:
    """The access control of one node; `links` returns the links of all clients."""

    def __init__(self, certificates: Certificates, links: Callable[[], Iterable[Link]]) -> None:
        """Read the access list.

        Raises:
            ConfigError: it is wrong.
        """
        self.certificates = certificates
        self._file = certificates.directory / ACCESS
        self._links = links
        self._read_at: int | None = None
        self._loads = certificates.loads
        self._denials, self._changes = LineRate(), LineRate()
        #: The last denial: a scan is denied for each partition, and told once.
        self._last: tuple[Principal, str, bytes] | None = None
        self._gate = Gate(AccessConfig())
        self._read()

    def check(self, link: Link) -> None:
        """Check a new client.

        Raises:
            Forbidden: its user is denied, or belongs to another cluster.
            Overloaded: its user has too many connections to this node.
        """
        principal = link.principal
        assert principal is not None
        if principal.cluster != self.certificates.principal.cluster or self._is_denied(principal):
            self._audit(principal, link, "connect", b"", "denied")
            raise Forbidden("connect", "")
        if sum(other.principal == principal for other in self._links()) > self._gate.connections_max:
            raise Overloaded(
                f"{principal} has reached its limit of {self._gate.connections_max} connections to this node"
            )

    @property
    def used_ratio(self) -> float:
        """The largest share of its connections that a user has taken."""
        return max(Counter(link.principal for link in self._links()).values(), default=0) / self._gate.connections_max

    def passed(self, link: Link, messages: list[Message], stats: Stats) -> list[Message]:
        """Return the requests that a client may make; answer the others."""
        assert link.principal is not None
        passed = self._gate.passed(link.principal, messages, time.monotonic())
        for action, identity in passed.forbidden:
            stats.count("requests_forbidden")
            self._audit(link.principal, link, action, identity, "forbidden")
        if throttled := len(passed.answers) - len(passed.forbidden):
            stats.count("requests_throttled", throttled)
        for message in passed.requests:
            # The thousands of these requests would crowd out other lines. The `stage` request of an upload is logged.
            if isinstance(message, _CHANGES) and getattr(message, "action", "") not in ("read", "follow"):
                self._audit(link.principal, link, type(message).__name__, b"", "allowed")
        if passed.answers:
            link.send(passed.answers)
        return passed.requests

    def replies(self, link: Link, messages: list[Message]) -> list[Message]:
        """Return the replies to a client without what it may not read."""
        assert link.principal is not None
        return self._gate.replies(link.principal, messages)

    def denies(self, user: str) -> bool:
        """Return whether the access list denies a user name."""
        return user in self._gate.denied

    def grants(self, user: str, action: str, bucket: str) -> list[bytes]:
        """Return the key prefixes that the access list grants to a client."""
        return self._gate.prefixes(user, action, bucket.encode())

    def expiring(self) -> dict[str, float]:
        """Return the connected users whose certificate ends soon, and when, in seconds since 1970."""
        soon_s = time.time() + EXPIRES_SOON_S
        links = [link for link in self._links() if link.certificate_expires_s < soon_s]
        links.sort(key=lambda link: -link.certificate_expires_s)
        return {str(link.principal): link.certificate_expires_s for link in links}

    async def follow(self) -> None:
        """Load files that have changed, and close the links of users that are denied now; runs until cancelled."""
        warned = ""
        while True:
            await asyncio.sleep(LOOK_EVERY_S)
            problem = self.look() or self._expiry()
            if problem and problem != warned:
                log.warning("%s", problem)
            warned = problem

    def look(self) -> str:
        """Load files that have changed; return what is wrong with them. What was loaded before stays in use then."""
        problems = []
        for load in (self._look_at_list, self._look_at_certificates):
            try:
                load()
            except (ConfigError, OSError) as error:
                problems.append(f"{error}: keeping the previously loaded version")
        return "; ".join(problems)

    def _look_at_list(self) -> None:
        if self._read():
            log.info("loaded %s", self._file)
            for link in list(self._links()):
                if link.principal is not None and self._is_denied(link.principal):
                    link.close(f"{link.principal} is denied")

    def _look_at_certificates(self) -> None:
        self.certificates.reload()
        if self.certificates.loads != self._loads:
            self._loads = self.certificates.loads
            log.info("loaded new certificates for %s", self.certificates.principal)

    def _is_denied(self, principal: Principal) -> bool:
        return principal.role != NODE and principal.name in self._gate.denied

    def _expiry(self) -> str:
        left_s = self.certificates.expires_s - time.time()
        if left_s > EXPIRES_SOON_S:
            return ""
        days = int(left_s // 86_400)
        return f"the certificate of {self.certificates.principal} expires in {days} days: renew it (`crdtkv cert`)"

    def _read(self) -> bool:
        """Read the access list if it has changed; return whether it has.

        If there has never been one, only operators have rights.

        Raises:
            ConfigError: it is wrong.
            OSError: it cannot be read, or is gone.
        """
        try:
            changed_at = self._file.stat().st_mtime_ns
        except FileNotFoundError:
            if self._read_at is None:
                return False
            raise
        if changed_at == self._read_at:
            return False
        self._gate = Gate(load_access(self._file))
        self._read_at = changed_at
        return True

    def _audit(self, principal: Principal, link: Link, action: str, identity: bytes, outcome: str) -> None:
        is_allowed = outcome == "allowed"
        this = principal, action, identity
        if this == self._last or (self._changes if is_allowed else self._denials).admit("", time.monotonic()) is None:
            return
        self._last = this if not is_allowed else None
        bucket, _, key = identity.partition(b"\0")
        told = {
            "time": datetime.now(UTC).isoformat(timespec="milliseconds"),
            "user": str(principal),
            "address": link.address,
            "action": action,
            "bucket": bucket[:64].decode("ascii", "replace"),
            "key_hash": key_hash(identity) if key else "",
            "outcome": outcome,
        }
        audit.log(logging.INFO if is_allowed else logging.WARNING, "%s", json.dumps(told))
