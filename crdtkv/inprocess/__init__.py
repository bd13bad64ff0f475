"""The host of nodes that run in the process of their clients: the embedded store, and the clusters of tests.

- `stores`: finds or opens the cluster that an embedded target names. `cluster`: its nodes and links, and their faults.
- `node`: carries out the effects of one core. `disks`: its store. `bus`: takes the place of NATS.
- `connection`: a client's end of a link. `driver`: the lock, the clock and the background thread.
- `settling`: whether replication has anything left to do.

A cluster belongs to no thread. Whoever has an event for it takes its lock and runs the steps that follow, so a read
switches no thread. Timers and fsyncs run in the background thread. All messages but gets are encoded as for a socket.
"""
