"""The disk of a node.

- `store`: the protocol. `rocks` and `memory` implement it; only the `rocks` modules import rocksdict.
- `rows`: the layout of rows. `patching`, `patch_format`: large entries as a base and small patches.
- `gauge`: which uses of a store would block. `read_pace`: whether reads are slow. `read_ahead`: rows read beforehand.
- `identity`: the owner and incarnation of a data directory. `files`: atomically replaced files. `directory_lock`: one
  process per directory.

Invariant: a commit is atomic, and a crash leaves a prefix of the commits. Imported by the node (protocol and rows) and
by the hosts.
"""
