"""How a node comes to count: it is a member of the topology document, and holds the data it should hold.

- `enrollment`: enters this node's disk and address into the document, as a learner if the disk has lost anything.
- `continuity`: notices a restored disk, with `remote_witnesses`. `reboot`: which actors an unnoticed one may use.
- `lost_shards`: shards without an intact replica.
- `power_loss`: gets back the writes that a power loss has taken.
- `datacenter_life`: how the whole data center joins the cluster, and learns of its removal.
- `awaited_fills`: which buckets of a rebuilt data center need no restore.

Invariant: a node whose disk may lack acknowledged writes counts in no quorum. Imported by the core only.
"""
