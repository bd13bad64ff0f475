"""The gets, queries, scans and ranges of clients. Begin with `coordinator`.

- `digest_reading`: compares the keys of a step by their digests; a key that differs is read in full (`quorum_calls`).
- `background_read_repair`: compares other replicas after reads that one replica has answered.
- `pages`: the pages of scans and ranges. `paging`: the quorum call of one page.
- `replica_reads`: the side of the other replicas.
- `staleness_reports`: tells clients and nodes when this replica should not answer alone.
- `forgotten`: which writes that a client has seen were collected with a tombstone.

Invariant: a quorum read returns only what a quorum has on disk.
"""
