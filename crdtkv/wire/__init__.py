"""The bytes between processes.

- `table`: one row for each message, with its `sizes` and `message_keys`.
- `*_messages`: their fields. `messages`: those of any link, and the union of all.
- `compat`: old and overloaded forms, decoded into named fields.
- `codec`: encodes and decodes messages, with all checks. `frames`: frames of a link.
- `outgoing`: how much is sent at once. `foreign`: recognizes servers that are no nodes. `subjects`: NATS
  subjects and headers.

Invariant: bytes that are not a known message raise `ProtocolError`, and no other error. Pure. Imported by all packages
that send.
"""
