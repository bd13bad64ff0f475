"""Three nodes whose tentative writes a test can hold back."""

from crdtkv.crdt.entry import Entry
from crdtkv.encoding.cbor import encode_value
from crdtkv.ids import identity_of
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.compat.attempts import attempt_id
from tests.unit.node.several_nodes import CLIENT, Ring, is_write

HITS = identity_of("default", "counter", "hits")
K, B, C = "eu-1", "eu-2", "eu-3"


class Offering(Ring):
    """Three nodes, and a network that can hold messages back."""

    def __init__(self, datacenters=("eu",)):
        super().__init__(3, datacenters=datacenters)
        self.held = []

    def request(self, name, attempt=1, tried=None, key=HITS, what=("increment", 1), level="LOCAL_QUORUM", ring=0):
        self._requests += 1
        operation = attempt_id(name.encode().ljust(16), attempt, ring)
        return MutateRequest(self._requests, key, what[0], [*what[1:]], None, 0, level, 2000, None, operation, tried)

    def send(self, at, *requests):
        """Return the answers so far."""
        self.answers.clear()
        self.handle(at, Received(CLIENT, 0, [*requests]))
        return [*self.answers]

    def hold(self, is_held):
        def loses(sender, receiver, message):
            if is_held(sender, receiver, message):
                self.held.append((sender, receiver, message))
                return True
            return False

        self.loses = loses

    def hold_offers(self):
        self.hold(lambda sender, _, message: sender == K and is_write(message))

    def isolate(self, node):
        self.hold(lambda sender, receiver, _: node in (sender, receiver))

    def release(self):
        held, self.held, self.loses = self.held, [], lambda *_: False
        for sender, receiver, message in held:
            self.handle(receiver, Received(sender, self.topology.epoch, [message]))

    def heal(self):
        self.held.clear()
        self.release()

    def counts(self):
        return [Entry.from_bytes(self.stored(name, HITS)).state.value for name in (K, B, C)]

    def actors(self, key=HITS):
        return len(self.read(key, at=B).context.actors())


FILLING = [encode_value(f"member-{number:03}") for number in range(200)]


class HotSet(Offering):
    """Three nodes that hold a large set."""

    def __init__(self, type_tag="set"):
        super().__init__()
        self.key = identity_of("default", type_tag, "hot")
        self.mutate("add", *FILLING, key=self.key, at=K)
        self.sent.clear()

    def add(self, name, *elements, **options):
        """Return a request that adds elements, by default its own name."""
        return self.request(name, key=self.key, what=("add", *map(encode_value, elements or [name])), **options)

    def adds(self, *names):
        return [self.add(name) for name in names]

    def entry(self):
        [stored] = {self.stored(name, self.key) for name in self.cores}
        return Entry.from_bytes(stored)

    def added(self):
        """Return the counters of the new members, which all replicas must agree on."""
        groups = self.entry().state.groups
        return {member: [dot.counter for dot in groups[member]] for member in groups if member not in FILLING}

    def offers(self):
        return [message for receiver, message in self.writes_sent() if receiver == B]

    def recorded(self, node, name):
        on_disk = Operations(self.cores[node].parts.kernel, self.stores[node])
        return on_disk.find(name.encode().ljust(16)).counter

    def in_flight(self):
        return len(self.cores[K].parts.kernel.calls)


def outcomes(answers):
    """Return the counter or the error code of each answer, in the order of the requests."""
    return [
        one.counter if isinstance(one, MutateReply) else one.code for one in sorted(answers, key=lambda one: one.id)
    ]


def members(**counters):
    return {encode_value(name): [counter] for name, counter in counters.items()}
