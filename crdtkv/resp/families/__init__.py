"""The commands, one family in each module.

strings, sets, hashes            the commands for each type
sorted_sets, ranges, sketches
keys, expiry, listing            the commands for keys of any type
copies, combinations             the commands that make a value of others
introspection                    the commands about the gateway
key_commands, refusals           the commands for keys by name, and why others are refused
calls                            one command in flight
"""
