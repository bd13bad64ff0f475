"""Benchmarks that inject faults into a cluster under load."""
