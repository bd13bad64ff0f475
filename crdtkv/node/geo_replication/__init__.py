"""Replication to and from other data centers, over their streams.

- `replication`: publishes outbox rows.
- `inbox`: applies and confirms messages of other data centers.
- `pacing`: lets rows wait, so that large entries are sent less often, and batches grow under load.
- `anti_entropy`: compares Merkle trees with other data centers, and exchanges what differs.
- `filling`: copies pages into a data center that may lack entries, before it compares.
- `archive_feed`: numbers the messages, so that an archiver can prove that it has them all.
- `lost_outboxes`: begins a comparison after a node of this data center has lost its outbox.

Invariant: a stream message is acknowledged when a majority of this data center has all of it on disk; an outbox row is
deleted when every other data center has confirmed it, or is marked for a comparison. Imported by the core only.
"""
