"""What the gateway keeps for its clients.

connection                  the state of one client, and the order in which its commands run
transactions, subscriber    its queued commands, and its subscriptions
users, commands             passwords; for each user, a client of the cluster and all commands by name and database
"""
