"""Old forms, and meanings that were added to old fields because releases up to 0.3.0 reject new ones.

Each is decoded into named fields here, and nowhere else.

- `versions`: the messages of release 0.1.0, and the error for a peer that cannot be understood.
- `attempts`: tentative writes, in operation ids and records.
- `requests`: a guard in the place of a context, and the end of a page that says "no index".
- `repair`: what anti-entropy has added to its lists of shards and keys.
- `topology`: settings in the list of other data centers.
"""
