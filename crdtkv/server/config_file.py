"""`ConfigFile`: a node's configuration file as it is now, to compare the agreed ring with.

Settings take effect only at a start. But the ring changes without one, and the file is edited to follow it.
"""

import logging
from pathlib import Path

from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError

log = logging.getLogger("crdtkv.node")


class ConfigFile:
    """The file of a node in `datacenter` that started with `config`; `path` is None if it has no file."""

    def __init__(self, path: Path | None, config: ClusterConfig, datacenter: str) -> None:
        self._path = path
        self._config = config
        self._datacenter = datacenter
        self._version: tuple[int, int, int] | None = None

    def current(self) -> ClusterConfig:
        """Return its content; the previous one while it is missing, invalid, or without this data center."""
        if self._path is None:
            return self._config
        try:
            stat = self._path.stat()
            version = stat.st_mtime_ns, stat.st_ino, stat.st_size
            if version != self._version and self._path.is_file():  # a pipe can be read only once
                self._version = version
                config = load(self._path)
                if self._datacenter in config.datacenters:
                    self._config = config
        except OSError as error:
            log.debug("%s: %s", self._path, error.strerror)
        except ConfigError as error:
            log.warning("the next start will fail: %s", error)
        return self._config
