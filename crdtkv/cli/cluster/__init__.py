"""Commands that run, change and protect a cluster."""
