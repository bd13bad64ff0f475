"""The protocol of Redis in front of a cluster, for programs and tools that speak it.

requests     bytes as commands
replies      what an answer can be, and its bytes
values       stored values as Redis shows them
strings      the commands for strings and numbers
collections  the commands for sets, hashes, sorted sets and distinct counts
keys         the commands for keys of any type
commands     all commands by name, and why some are refused
gateway      connections: commands in, answers out, in order
"""
