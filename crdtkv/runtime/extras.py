"""Extras: packages that are installed on request, `optional-dependencies` in `pyproject.toml`."""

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
    if find_spec(package) is None:
        raise ConfigError(
            f"the package {package!r} is missing: run pip install '.[{extra}]' in the crdtkv source directory, "
            f"or pip install 'PATH.whl[{extra}]' with its wheel"
        )
