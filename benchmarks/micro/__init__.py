"""Benchmarks of single components, mostly in one process."""
