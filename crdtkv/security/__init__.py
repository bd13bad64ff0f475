"""Who connects, and what they may do.

- `principal`: the node, operator or client that a certificate names.
- `certificates`: the certificates of one process, as TLS contexts that follow the files.
- `revocations`: the certificates that those contexts reject.
- `issued`: the certificates in a directory. `authority`: makes and revokes them.
- `node_http`: requests of tools to the HTTP port of a node.
- `gate`: checks the requests of a client against the access list of the configuration (`config.access`).
"""
