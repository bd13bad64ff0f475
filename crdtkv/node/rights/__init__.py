"""Rights of bounded counters: how much each node may decrement, and how a node that lacks rights gets some.

- `rights`: gives rights to nodes that ask, and asks their owners, one after the other, for decrements that wait.

Invariant: a node gives only rights that it has, by an operation of its own, so the sum of rights is the value. Imported
by coordination and the core.
"""
