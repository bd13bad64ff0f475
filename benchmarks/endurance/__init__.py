"""The soak run: whether a cluster's use of resources levels off under a constant load."""
