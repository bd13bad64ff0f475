"""`with_certificates`: certificates for a cluster on this machine, so that it runs with TLS."""

from pathlib import Path

from crdtkv.config.model import ClusterConfig

#: The operator whose certificate the commands on this machine use.
USER = "local"
DAYS = 365.0


def with_certificates(config: ClusterConfig, directory: Path) -> ClusterConfig:
    """Return the configuration with TLS; make the certificates that the directory lacks.

    There is one for each node and NATS server, and one for an operator.

    Raises:
        ConfigError: the package `cryptography` is missing.
    """
    from crdtkv.security.authority import create_missing, provision  # noqa: PLC0415 - an optional package

    list(create_missing(directory, config, [USER], DAYS))
    for datacenter in config.datacenters:
        provision(directory, config, datacenter, DAYS)
    security = config.security.model_copy(update={"certificates": str(directory.resolve())})
    return config.model_copy(update={"security": security})
