"""The HTTP endpoints of a node: health, status, Prometheus metrics, and the dashboard.

- `http`: the server, with limits for connections and requests. `routes`: what it serves. `http_access`: to whom.
- `https_accepting`: the same port with TLS.
- `page`: what browsers show. `recorder` keeps its past (`history`, `event_log`); `key_browser` lists and reads keys.
- `metrics`: counters of the core as families. `findings`: what an operator should act on. `rates`: requests per second.
- `bucket_usage`: the keys, bytes and requests of each bucket in the whole cluster.

Invariant: HTTP requests read, and change nothing. Imported by the server; `findings` and `rates` by the CLI, too.
"""
