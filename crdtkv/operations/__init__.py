"""Administrative tasks that span data centers, built on the client. They print nothing; `cli` does."""
