"""A ticket shop that runs in several data centers. `test_tickets.py` tests it without starting anything."""

import crdtkv.sync

#: How long a seat is held for a customer who has not paid, in seconds.
HOLD_S = 600
#: One data center decides who gets a seat, so no seat is sold twice.
BUCKETS = {"seats": {"conditional_datacenter": "eu"}}


class Shop:
    """The shop, as one data center serves it."""

    def __init__(self, kv: crdtkv.sync.Client) -> None:
        self._kv = kv
        self._seats = kv.bucket("seats")

    def wish(self, customer: str, show: str) -> None:
        """Add a show to a wish list. This works in any data center, even one that is cut off."""
        self._kv.set(f"wishes:{customer}").add(show)

    def wishes(self, customer: str) -> list[str]:
        """Return a wish list."""
        return sorted(self._kv.set(f"wishes:{customer}").members())

    def hold(self, seat: str, customer: str) -> bool:
        """Hold a seat; return whether it was free.

        Raises:
            crdtkv.Unavailable: the deciding data center cannot be reached.
        """
        return bool(self._seats.put_if_absent(seat, customer, ttl=HOLD_S))
