"""What a node reports to operators, and the requests they send it."""
