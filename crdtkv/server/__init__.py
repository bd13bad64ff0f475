"""The real host of a node: asyncio, links, NATS, RocksDB, real clocks.

- `node_server`: starts and stops everything. `stepper`: feeds the core, fsyncs (`sync_thread`), releases held effects.
- `node_world`: carries out effects. `node_links`: listens and dials. `read_threads`: reads cold rows.
- `compacting`: gives back the space of dropped values.
- `bucket_figures`, `size_sample`: the keys, bytes and requests of each bucket.
- `start`: what a node finds out before it serves.
- `node_disk`, `data_directory`: store, identity and directory. `open_files`: file descriptors.
- `client_links`, `tls_accepting`, `client_access`, `link_log`: connections, who may have them, their log lines.

Invariant: it decides nothing; it carries out the effects of the core, in the order of its commits. Imported by the CLI
only.
"""
