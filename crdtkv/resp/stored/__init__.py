"""The keys of Redis as stored values.

values, string_values    stored values as Redis shows them; one string from sets and increments,
precedence, trails       and which of those count
keyspace                 one name for the values of all types, in two forms:
stored_keys, draft       on the cluster, and one key in memory
excerpts                 a draft of only those members that its commands use
atomic, steps, turns     read, compute, write: the commit of a draft, its operations, and its retries
groups, contended        one commit for the commands that wait for a key; when those on a collection share it
"""
