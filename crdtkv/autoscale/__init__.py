"""Measures node utilization and resizes a data center to match it."""
