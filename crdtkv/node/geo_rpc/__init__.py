"""Requests to the nodes of other data centers, over NATS, and what arrives from there.

- `bus_link`: sends messages to the nodes of other data centers.
- `applying`: stores entries of other data centers at a majority of the home replicas.
- `remote_calls`: writes and reads that wait for other data centers. `remote_service` answers them.
- `remote_forwarding`: requests of clients for buckets that this data center does not hold.
- `ring_labels`: what lets such a write be tentative.

Invariant: an answer to another data center leaves only when what it says is durable at enough replicas here.
"""
