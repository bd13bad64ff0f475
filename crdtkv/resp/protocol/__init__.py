"""The syntax of Redis, without a cluster.

requests, replies               the bytes of commands and answers
arguments, numbers, patterns    options, numbers and globs as Redis has them
table                           the arity and the keys of a command
"""
