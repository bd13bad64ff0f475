"""The protocol of Redis in front of a cluster, for programs and tools that speak it.

requests, replies                   the bytes of commands and answers
arguments, numbers, patterns        options, numbers and globs as Redis has them
values                              stored values as Redis shows them
table                               the arity and the keys of a command
keyspace                            one name for the values of all types; reads and guarded writes
strings, counters, sets, hashes     the commands for each type
sorted_sets, ranges, sketches
keys, expiry                        the commands for keys of any type
copies, combinations                the commands that make a value of others
introspection                       the commands about the gateway
channels, relay, sequencing         pub/sub: subscriptions, messages between gateways, and their order
census                              the subscriptions at all gateways
commands, refusals                  all commands by name, and why some are refused
users                               passwords, and a client of the cluster for each user
connection, transactions            the state of one client, and the order in which its commands run
subscriber
gateway                             sockets
"""
