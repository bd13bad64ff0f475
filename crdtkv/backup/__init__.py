"""Backups: copies of the stores of nodes, their repositories and archives, and restoring them to a cluster."""
