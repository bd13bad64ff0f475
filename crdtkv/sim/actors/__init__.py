"""The actors of a run: what sends requests to the world, and what breaks it.

- `client` (with `scanner`, `recorder`), `watcher` (with `watchers`): clients and watchers, and the history of each.
- `users` (with `user_calls`, `growers`, `contenders`, `value_history`, `lockers`): the clients of a mixed run.
- `big_users` (with `big_requests`, `virtual_loop`): their calls on a collection that spans keys.
- `client_host`: the simulated host of the real client's core, which decides what they send.
- `chaos`: carries out the incidents of the plan, and heals everything in the end.

Invariant: an actor changes the world only by frames and by the methods of `SimWorld` and its parts. The cluster and the
runs import it; it does not import the monitors.

The actors avoid some situations:

- A removed data center returns only after healing. If data is lost, the clients of a new one wait until it is added,
  sessions start anew after healing, and the operator accepts the loss of shards without a copy.
- A lost data center restarts with a configuration that lists an added one. It keeps its identity files if NATS fails or
  a data center is added: it might otherwise serve provisionally, which only unit tests cover.

These go unchecked:

- Redundant watch events, and the timestamp of a session token.
- A row that a session has scanned, against reads of others: its client may have added to it from another data center.
- In mixed runs: a late expiry; a read while nodes disagree about the generation; and visibility after a move, or of a
  write that a filling data center has forwarded.
"""
