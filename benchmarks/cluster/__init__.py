"""Benchmarks of a healthy cluster of real processes."""
