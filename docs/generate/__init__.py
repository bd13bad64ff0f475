"""Generates parts of the reference pages from the code. They are committed, so the repository has the whole manual."""
