"""NATS: streams between data centers, and the bucket of the topology document. The only package that imports nats.

- `connection`: a permanent connection, made of one `session` after another. `credentials`: files to log in with.
- `server_check`: what a server must provide. `streams`: the size and replicas of streams.
- `home`: the NATS of this data center, with its stream and consumers. `topology_bucket`: the topology document there.
- `remote`: the NATS of another data center, with this one's consumer. `remotes`: all of them. `pulling`: how messages
  are pulled. `inspection`: what operators see of streams.

Invariant: this package does not interpret messages; it passes payloads to and from the core as bytes. Imported by the
server only.
"""

from crdtkv.runtime.extras import require

require("server")
