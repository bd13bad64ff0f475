"""`write_helm_values`: the configuration and the bundles of one data center, as values of the Helm chart."""

import json
from collections.abc import Iterable
from pathlib import Path

from crdtkv.security.principal import CLIENT, OPERATOR
from crdtkv.storage.files import write_whole

#: Where the pods of the chart have their certificates.
MOUNTED_AT = Path("/etc/crdtkv-certificates")


def write_helm_values(bundles: Path, config: str, datacenter: str, operator: str, clients: Iterable[str]) -> Path:
    """Write the values beside the `bundles`, for their owner only; return the file. `config` is the file's text.

    Raises:
        OSError: a bundle is missing, or the file cannot be written.
    """
    secrets = {
        "certificates": _files_in(bundles / datacenter),
        "operator": _files_in(bundles / f"{OPERATOR}.{operator}"),
        "clients": {name: _files_in(bundles / f"{CLIENT}.{name}") for name in clients},
    }
    values = {"datacenter": datacenter, "config": config, "secrets": secrets}
    file = bundles / f"values.{datacenter}.yaml"
    write_whole(file, json.dumps(values, indent=2, ensure_ascii=False) + "\n")  # JSON is YAML
    return file


def _files_in(bundle: Path) -> dict[str, str]:
    return {file.name: file.read_text() for file in sorted(bundle.iterdir()) if not file.name.startswith(".")}
