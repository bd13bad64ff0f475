"""Extras: packages that are installed on request, `optional-dependencies` in `pyproject.toml`."""

import sys
from importlib.util import find_spec

from crdtkv.errors import ConfigError

#: The modules that each extra must provide.
_PACKAGES = {
    "server": ("rocksdict", "nats", "prometheus_client", "starlette", "uvicorn"),
    "embedded": ("rocksdict",),
    "tls": ("cryptography",),
    "s3": ("boto3",),
    "redis": ("lupa",),
    "plot": ("matplotlib",),
    "otel": ("opentelemetry",),
}
#: The newest Python for which rocksdict is published.
_NEWEST_FOR_ROCKSDICT = (3, 14)


def require(extra: str) -> None:
    """Check that an extra is installed.

    Raises:
        ConfigError: it is not; the message says how to install it.
    """
    for package in _PACKAGES[extra]:
        require_package(package, extra)


def require_package(package: str, extra: str) -> None:
    """Check that one package of an extra is installed.

    Raises:
        ConfigError: it is not; the message says how to install it.
    """
    if find_spec(package) is not None:
        return
    remedy = (
        f"run pip install '.[{extra}]' in the crdtkv source directory, "
        f"or pip install 'PATH.whl[{extra}]' with its wheel"
    )
    if package == "rocksdict" and sys.version_info[:2] > _NEWEST_FOR_ROCKSDICT:
        major, minor = _NEWEST_FOR_ROCKSDICT
        remedy = f"use Python 3.11 to {major}.{minor}, for which it is published, and {remedy}"
    raise ConfigError(f"the package {package!r} is missing: {remedy}")
