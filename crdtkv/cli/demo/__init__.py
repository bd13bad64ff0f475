"""The demonstrations of `crdtkv demo`."""
