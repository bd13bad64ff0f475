"""The bytes between processes.

- `client_messages`, `node_messages`, `datacenter_messages`: the messages, by their senders.
- `messages`: those of any link, the union of all, and their numbers.
- `codec`: encodes and decodes messages, with all checks. `frames`: frames of a link.
- `outgoing`, `sizes`: how much is sent at once. `foreign`: recognizes servers that are no nodes. `subjects`: NATS
  subjects and headers.

Invariant: bytes that are not a known message raise `ProtocolError`, and no other error. Pure. Imported by all packages
that send.
"""
