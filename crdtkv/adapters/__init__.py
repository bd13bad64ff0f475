"""Internals of the framework adapters (`crdtkv.django`, `crdtkv.celery` and others). No framework is imported here."""
