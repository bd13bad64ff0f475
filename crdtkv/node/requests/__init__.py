"""What every request of a client passes before `read`, `write` or `conditional` handles it.

- `admission`: the queue in front, bounded by its delay. `disk_waits`: the same for messages that need cold rows.
- `peer_queues`: clients take turns there, by their `costs`. `backlog_pace`: small portions beside light clients.
- `router`: checks a request, places it on the ring, and forwards it if other nodes answer for its key.
- `hot_keys`: tells clients to spread the reads of a key. `bucket_traffic`: counts requests by bucket.
"""
