"""Point-in-time recovery: the messages of the replication streams, kept beside the backups.

Entries are states, so a backup merged with the entries that nodes have read up to a time is the data at that time.
A delta stands for such an entry if its basis is there.

- `ledger`: what an archive has, and what it lacks.
- `accounting`: keeps the ledger, by comparing the messages with the nodes' reports.
- `excerpts`, `schedule`: what is stored of the ledger, and when.
- `audit`: the order of the search for lost segments.
- `spans`: the times that a ledger and a backup can recover.
- `messages`: the entries in a message.

This package is pure. `operations.archiving` is the archiver, `backup.archive_layout` the stored form, and
`backup.recovery` and `backup.replay` read it.
"""
