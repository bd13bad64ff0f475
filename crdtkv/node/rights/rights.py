"""`Rights`: moves rights to decrement a bounded counter from the nodes that have them to the node that needs them.

If this node has too few rights for a decrement, the decrement waits while a search runs (`Search`). `Rights`
keeps the searches, one per key, and gives rights to other nodes that search.

Giving is an operation of the giver, with a dot and an outbox row, and the giver sends it to no node before it is
durable. So only one node uses a right, whatever message is lost: rights in a lost answer arrive with replication. The
giver sends its write to no other replica here. The node that uses the rights sends them along, because a bounded
counter is always sent as a whole entry, and anti-entropy brings them to the other replicas.

A node gives half of its rights, if that is more than the request, so that not every decrement has to ask. A node that
searches for rights itself first keeps what its own decrements need. If it has fewer than that, it gives only to a node
with a smaller shortage (of two equal ones, to the one with the lower name), and never more than requested. This is a
total order: two nodes that ask each other neither refuse each other nor exchange the same rights for ever.

Source: Balegas et al., "Extending Eventually Consistent Cloud Databases for Enforcing Numeric Invariants" (2015).
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.errors import InsufficientRights, InsufficientStorage, ProtocolError
from crdtkv.ids import Actor, incarnation_of, node_of
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.effects import SendBus
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.kernel.requester import Requester, Withdrawals
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.replica.replica import Replica
from crdtkv.wire.codec import encode_for_bus
from crdtkv.wire.datacenter_messages import RightsWanted
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ReplicaEntry, RightsRequest

#: How long one node has to answer before the next is asked: here, and in another data center.
HERE_S = 0.25
ELSEWHERE_S = 0.5
#: How long to wait when all were asked, before they are asked again.
ROUND_S = 0.25


@dataclass(slots=True, eq=False)
class Waiting:
    """A decrement that waits for rights, until `until_s`. `has_read` says that a quorum was read since it arrived."""

    requester: Requester
    amount: int
    until_s: float
    try_again: Callable[[], None]
    has_read: bool = False


class Search(Call):
    """The decrements of one bounded counter that wait for rights, and the requests to the owners of rights.

    A search reads everything it needs from the stored entry of the key: the owners of rights, and whether one has given
    some. A node of this data center answers a request with its entry as it is then. A node of another data center does
    not answer; the rights it gives arrive with the stream, like every write. So a search continues whenever the entry
    has changed, and when the time for an answer has passed. It asks one node at a time, for all waiting decrements:
    first those of this data center, and of those the one with the most rights.

    A decrement above the value of the counter is refused at once, and so is every decrement if no reachable node has
    rights; but only after a quorum read, because this node may have missed an increment. All others wait until their
    time is up. Every refusal is certain: nothing was written.

    `datacenters_of` returns the data centers in which an owner of rights can be asked.
    """

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        key: PlacedKey,
        datacenters_of: Callable[[PlacedKey, Actor], Sequence[str]],
        quorum_calls: QuorumCalls,
    ) -> None:
        super().__init__(kernel)
        self._replica = replica
        self._key = key
        self._datacenters_of = datacenters_of
        self._quorum_calls = quorum_calls
        self.waiting: list[Waiting] = []
        self.enter()
        #: The owners that were asked in this round, and the nodes that have not answered yet.
        self._asked: set[Actor] = set()
        self._owing: set[str] = set()
        self._next_at = 0.0
        self._is_reading = False
        self._is_woken = True
        self._seen: Entry | None = None
        self._had = 0

    def add(self, key: PlacedKey, decrement: Waiting) -> None:
        """Add a decrement, with the key as it is placed now: under an older placement it would be tried for ever."""
        self._key = key
        self.waiting.append(decrement)
        self._wake_at(decrement.until_s)
        self._is_woken = True

    def wanted(self) -> int:
        """Return how many rights this node needs for its waiting decrements, without those above the value."""
        value = self._counter.value
        return min(value, sum(decrement.amount for decrement in self.waiting if decrement.amount <= value))

    def look(self) -> None:
        """If anything has changed: carry out or refuse the decrements that are certain, and ask for the rest."""
        while self.waiting:
            entry = self._replica.entries.get(self._key.storage_key)
            if entry == self._seen and not self._is_woken:  # without a cache it is never the same object
                return
            self._seen, self._is_woken = entry, False
            self._carry_out()
            self._refuse()
            self._ask()

    def answered(self, replica: str, message: Message) -> None:
        """Merge the entry of a node, and continue."""
        self.lost(replica)
        if isinstance(message, ReplicaEntry):
            self._learn(message.entry)

    def lost(self, replica: str) -> None:
        """Continue with the next node, if this one had not answered yet."""
        if replica in self._owing:
            self._owing.discard(replica)
            self._next_at = self._step.now.monotonic_s
            self._is_woken = True

    def timer(self, purpose: str) -> None:
        """Continue with the next node, or refuse decrements whose time is up."""
        self._is_woken = True

    @property
    def _counter(self) -> BoundedCounter:
        return counter_of(self._replica, self._key.storage_key)

    @property
    def _available(self) -> int:
        return self._counter.rights_of(self._replica.actor)

    def _carry_out(self) -> None:
        if self._available > self._had:
            # A node gave rights. If they are not enough, each owner may have more: ask all again.
            self._asked.clear()
            self._next_at = self._step.now.monotonic_s
        for decrement in self.waiting[:]:
            # If this node does not serve the key any more, the new try is forwarded to one that does.
            if decrement.amount <= self._available or not self._cluster.serves(self._key.shard):
                self.waiting.remove(decrement)
                decrement.try_again()
        self._had = self._available

    def _refuse(self) -> None:
        counter = self._counter
        has_holders = bool(self._holders())
        unread: list[Waiting] = []
        for decrement in self.waiting[:]:
            is_vain = decrement.amount > counter.value or not has_holders
            if decrement.until_s <= self._step.now.monotonic_s or (is_vain and decrement.has_read):
                self.waiting.remove(decrement)
                error = InsufficientRights(decrement.amount, self._available, counter.value)
                decrement.requester.refuse(self._step, error)
            elif is_vain:
                unread.append(decrement)
        if unread and not self._is_reading:
            self._read_for(unread)

    def _read_for(self, decrements: Sequence[Waiting]) -> None:
        self._is_reading = True

        def then(encoded: bytes | None, _: bool) -> None:
            self._is_reading = False
            self._is_woken = True
            for decrement in decrements:
                decrement.has_read = True
            self._learn(encoded)

        # If no quorum answers, the entry of this node is the best information there is.
        until_s = max(decrement.until_s for decrement in decrements)
        self._quorum_calls.read_majority(self._key, until_s, then, lambda _: then(None, True))

    def _ask(self) -> None:
        shortage = self.wanted() - self._available
        if shortage <= 0 or self._step.now.monotonic_s < self._next_at:
            return
        for owner in self._holders():
            if owner not in self._asked and node_of(owner) not in self._owing:
                self._asked.add(owner)
                self._ask_one(owner, min(shortage, MAX_WHOLE))
                return
        self._asked.clear()
        self._pause(ROUND_S)

    def _ask_one(self, owner: Actor, shortage: int) -> None:
        step, identity, me = self._step, self._key.identity, incarnation_of(self._replica.actor)
        step.stats.count("rights_requested")
        if self._is_here(owner):
            self._owing.add(node_of(owner))
            step.effects.send(node_of(owner), RightsRequest(self.number, identity, shortage, me))
            self._pause(HERE_S)
            return
        payload = encode_for_bus(RightsWanted(identity, shortage, me))
        step.effects.held_bus += [SendBus(dc, node_of(owner), payload) for dc in self._datacenters_of(self._key, owner)]
        self._cluster.remote_liveness.watched.update(self._datacenters_of(self._key, owner))
        self._pause(ELSEWHERE_S)

    def _holders(self) -> list[Actor]:
        """Return the other owners of rights that can be asked, in the order of asking."""
        counter, me = self._counter, incarnation_of(self._replica.actor)
        holders = [owner for owner in counter.holders() if owner != me and self._datacenters_of(self._key, owner)]
        return sorted(
            holders, key=lambda owner: (not self._is_here(owner), self._is_suspected(owner), -counter.rights_of(owner))
        )

    def _is_suspected(self, owner: Actor) -> bool:
        node = node_of(owner)
        return self._cluster.remote_liveness.is_suspected(self._cluster.peer_of.get(node, ""), node)

    def _is_here(self, owner: Actor) -> bool:
        return self._datacenters_of(self._key, owner) == [self._cluster.datacenter]

    def _learn(self, encoded: bytes | None) -> None:
        if encoded is None or not self._cluster.serves(self._key.shard):
            return
        with suppress(InsufficientStorage):  # anti-entropy brings it when there is room
            self._replica.merge(self._key, Entry.from_replica(encoded, self._key.type_tag))

    def _pause(self, seconds: float) -> None:
        self._next_at = self._step.now.monotonic_s + seconds
        self._wake_at(self._next_at)

    def _wake_at(self, at_s: float) -> None:
        self.set_timer(at_s, "look")


def counter_of(replica: Replica, storage_key: bytes) -> BoundedCounter:
    """Return the stored state of a bounded counter, an empty one if none is stored."""
    entry = replica.entries.get(storage_key)
    state = entry.state if entry is not None else BoundedCounter()
    assert isinstance(state, BoundedCounter)
    return state


#: The most decrements of a node that may wait. Further ones are refused at once.
WAITING_MAX = 1000


class Rights(Scheduled):
    """The searches of one node, and the rights it gives."""

    def __init__(self, kernel: Kernel, replica: Replica, keys: KeyCheck, quorum_calls: QuorumCalls) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._keys = keys
        self._quorum_calls = quorum_calls
        self._searches: dict[bytes, Search] = {}
        self._of_epoch = kernel.cluster.epoch

    def wait(self, key: PlacedKey, decrement: Waiting) -> bool:
        """Add a decrement to the search for its key; return False if too many wait."""
        if sum(len(search.waiting) for search in self._searches.values()) >= WAITING_MAX:
            return False
        search = self._searches.get(key.storage_key)
        if search is None:
            search = Search(self._kernel, self._replica, key, self._datacenters_of, self._quorum_calls)
            self._searches[key.storage_key] = search
        search.add(key, decrement)
        return True

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the decrements whose callers have gone."""
        for search in self._searches.values():
            search.waiting = [one for one in search.waiting if not withdrawals.ends(one.requester)]

    def run_due(self) -> None:
        """Continue all searches, and end those without decrements; called at the end of every step."""
        if self._of_epoch != self._cluster.epoch:
            self._of_epoch = self._cluster.epoch
            self._start_over()
        for storage_key, search in list(self._searches.items()):
            search.look()
            if not search.waiting:
                search.end()
                del self._searches[storage_key]

    def next_timer(self) -> float | None:
        """Return None: searches set their timers in the table of calls."""
        return None

    def asked(self, node: str, request: RightsRequest) -> None:
        """Give rights to a node of this data center, if there are any to give, and answer with the stored entry.

        Raises:
            ProtocolError, InvalidRequest, InsufficientStorage: no rights were given.
        """
        key = self._keys.from_peer(request.identity)
        self._give(key, request.amount, request.to)
        entry, is_durable = self._replica.entries.read(key.storage_key)
        self._step.answer(node, ReplicaEntry(request.id, entry), is_durable)

    def wanted(self, datacenter: str, request: RightsWanted) -> None:
        """Give rights to a node of another data center, if there are any to give.

        Raises:
            ProtocolError, InvalidRequest, InsufficientStorage: no rights were given.
        """
        if type(request.to) is str and self._cluster.peer_of.get(node_of(request.to)) != datacenter:
            raise ProtocolError(f"{datacenter!r} wants rights for {request.to!r:.80}")
        self._give(self._keys.from_peer(request.identity), request.amount, request.to)

    def give_up(self, key: PlacedKey) -> None:
        """Give all rights of this node to a home replica, because it is none any more.

        Raises:
            InsufficientStorage: the disk is full, and its reserve is low too.
        """
        if key.type_tag != BoundedCounter.type_tag or self._replica.unconfirmed_by:
            return
        nodes = map(self._cluster.ring.topology.node, self._cluster.replicas(key.shard))
        to = next(
            (f"{node.name}.{node.incarnation}" for node in nodes if node is not None and not node.is_learner), None
        )
        me = incarnation_of(self._replica.actor)
        if to is not None and me != to:
            counter = counter_of(self._replica, key.storage_key)
            amount = min(counter.rights_of(me), counter.givable(me, to))
            if amount > 0:
                with self._replica.entries.reserve.needed():  # the shard can be dropped only afterwards
                    self._replica.mutate(key, "transfer", [amount, to], None, 0, 0)

    def _start_over(self) -> None:
        """End all searches, and try their decrements again: drops and moves wait for the calls from before them."""
        searches, self._searches = self._searches, {}
        for search in searches.values():
            search.end()
            for decrement in search.waiting:
                decrement.try_again()

    def _give(self, key: PlacedKey, wanted: int, to: Actor) -> None:
        if key.type_tag != BoundedCounter.type_tag:
            raise ProtocolError(f"a {key.type_tag} has no rights")
        if not self._cluster.serves(key.shard) or self._replica.unconfirmed_by:
            return  # this disk may have lost rights that it had given before, or gives all of them away
        if self._cluster.is_bypassed(key.shard):
            return  # the transfer could miss the end of the move, and be deleted here with the bucket
        counter, me = counter_of(self._replica, key.storage_key), incarnation_of(self._replica.actor)
        search = self._searches.get(key.storage_key)
        spare = counter.rights_of(me) - (search.wanted() if search is not None else 0)
        gift = min(spare, max(wanted, spare // 2))
        if spare < 0 and (wanted, to) < (-spare, me):
            gift = wanted
        amount = min(gift, counter.givable(me, to))
        if amount > 0:
            self._replica.mutate(key, "transfer", [amount, to], None, 0, 0)
            self._step.stats.count("rights_given")

    def _datacenters_of(self, key: PlacedKey, owner: Actor) -> Sequence[str]:
        """Return the data centers in which an incarnation can be asked for its rights: this one, others, or none.

        Only the current incarnation of a node can give. In other data centers it is not known here.
        """
        name = node_of(owner)
        node = self._cluster.ring.topology.node(name)
        if node is not None:
            is_current = owner == f"{name}.{node.incarnation}" and not node.is_learner
            return [self._cluster.datacenter] if is_current and name in self._cluster.alive else []
        datacenter = self._cluster.peer_of.get(name)
        # A node that is not known may have joined another data center.
        return [datacenter] if datacenter is not None else self._cluster.holders(key.shard)
