"""The protocol of Redis in front of a cluster, for programs and tools that speak it.

requests, replies                   the bytes of commands and answers
arguments, numbers, patterns        options, numbers and globs as Redis has them
values, string_values               stored values as Redis shows them; one string from sets and increments
table, calls                        the arity and the keys of a command; one command in flight
keyspace                            one name for the values of all types, in two forms:
stored_keys, draft                  on the cluster, and one key in memory
atomic, turns                       read, compute, write: the commit of a draft, and its retries
strings, sets, hashes               the commands for each type
sorted_sets, ranges, sketches
keys, expiry, listing               the commands for keys of any type
copies, combinations                the commands that make a value of others
scripts, script_workers             EVAL; the processes in which scripts run,
script_process, lua                 their program, and its interpreter
introspection                       the commands about the gateway
channels, relay, sequencing         pub/sub: subscriptions, messages between gateways, and their order
census                              the subscriptions at all gateways
key_commands, commands, refusals    all commands by name and database, and why some are refused
users                               passwords, and a client of the cluster for each user
connection, transactions            the state of one client, and the order in which its commands run
subscriber
gateway                             sockets
"""
