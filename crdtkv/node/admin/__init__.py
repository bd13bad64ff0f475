"""What a node reports to operators, and the requests that they send it."""
