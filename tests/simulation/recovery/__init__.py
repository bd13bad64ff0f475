"""The recovery oracle: a command that exits 0 has produced the model's data, apart from the keys that it lists.

A run is a mixed simulation that spans days. An operator types the real commands, and applications use the real client.

- `model`: what applications were acknowledged, and when. It imports nothing from the product.
- `applications`: their keys and writes.
- `oracle`: runs each command, and holds its result against the model.
- `scenes`: what happens to the cluster, and what the operator does about it.
- `in_turn`: the operator's restore where only NATS connects the data centers.
- `site`: a simulated cluster with links, checkpoints and streams for real clients.
- `machine`: runs commands in virtual time.

It is here, and not in `crdtkv.sim`, because it replaces the clock, the sockets and RocksDB underneath the command line.
"""
