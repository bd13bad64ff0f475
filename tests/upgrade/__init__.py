"""Compatibility with earlier releases, which are extracted from git history. Run by `.ci/test_upgrade`."""
