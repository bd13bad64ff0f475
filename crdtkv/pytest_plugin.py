"""The fixtures of `pytest_crdtkv`, for `-p crdtkv.pytest_plugin` and `pytest_plugins`."""

from pytest_crdtkv import crdtkv_cluster, crdtkv_store, pytest_configure

__all__ = ["crdtkv_cluster", "crdtkv_store", "pytest_configure"]
