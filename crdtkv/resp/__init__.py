"""The protocol of Redis in front of a cluster, for programs and tools that speak it.

Each row imports only from those below it.

gateway              sockets
connections          the state of clients and users
scripting, pubsub    Lua scripts; publish and subscribe
families             the other commands
stored               the keys of Redis as stored values
protocol             requests, replies and arguments
"""
