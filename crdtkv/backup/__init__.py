"""Reads backups and export files, and restores their records to a cluster."""
