"""The protocol of Redis in front of a cluster, for programs and tools that speak it.

requests, replies                   the bytes of commands and answers
arguments, patterns, values         numbers, options, globs and stored values as Redis has them
table                               the arity and the keys of a command
strings, sets, hashes, sorted_sets  the commands for each type
keys, introspection                 the commands for keys of any type, and about the gateway
commands, refusals                  all commands by name, and why some are refused
connection, transactions            the state of one client, and the order in which its commands run
gateway                             sockets
"""
