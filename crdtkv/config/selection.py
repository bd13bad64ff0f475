"""Narrows a configuration to one data center."""

from crdtkv.config.model import ClusterConfig, DatacenterConfig
from crdtkv.errors import InvalidRequest


def only(config: ClusterConfig, datacenter: str | None) -> ClusterConfig:
    """Return the configuration with one data center only (the first by default).

    Raises:
        InvalidRequest: there is no data center of that name.
    """
    chosen: dict[str, DatacenterConfig] = dict(config.datacenters)
    if datacenter is None:
        datacenter = next(iter(chosen))
    if datacenter not in chosen:
        raise InvalidRequest(f"no data center {datacenter!r} in the configuration: must be one of {', '.join(chosen)}")
    return config.model_copy(update={"datacenters": {datacenter: chosen[datacenter]}})
