"""kubernetes_images.py ARCHIVE LAYER...: write the images of `private_kubernetes`, in the format of `docker save`."""

import hashlib
import io
import json
import sys
import tarfile
from pathlib import Path

PATH = ["PATH=/usr/local/bin:/usr/bin:/bin", "LANG=C.UTF-8"]
NODE = [
    "CRDTKV_CONFIG=/etc/crdtkv/datacenters.yaml",
    "CRDTKV_DATA=/var/lib/crdtkv",
    "CRDTKV_LISTEN=0.0.0.0",
    "CRDTKV_HTTP_PORT=7480",
    "AWS_EC2_METADATA_DISABLED=true",
]
IMAGES = {
    "crdtkv:latest": {
        "Entrypoint": ["crdtkv"],
        "Env": PATH + NODE,
        "User": "10001:10001",
        "WorkingDir": "/var/lib/crdtkv",
        "Volumes": {"/run/crdtkv": {}},
    },
    "nats:local": {"Entrypoint": ["nats-server"], "Env": PATH},
    "pause:local": {"Entrypoint": ["sleep", "infinity"], "Env": PATH},
}


def digest(layer: Path) -> str:
    """Return the name by which an image refers to a layer."""
    with layer.open("rb") as file:
        return f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"


def add_json(archive: tarfile.TarFile, name: str, document: object) -> None:
    """Add a document to the archive."""
    member, content = tarfile.TarInfo(name), json.dumps(document).encode()
    member.size = len(content)
    archive.addfile(member, io.BytesIO(content))


target, *layers = map(Path, sys.argv[1:])
rootfs = {"type": "layers", "diff_ids": [*map(digest, layers)]}
with tarfile.open(target, "w") as images:
    for one in layers:
        images.add(one, one.name)
    manifest = []
    for number, (tag, config) in enumerate(IMAGES.items()):
        add_json(images, f"{number}.json", {"architecture": "amd64", "os": "linux", "config": config, "rootfs": rootfs})
        manifest.append({"Config": f"{number}.json", "RepoTags": [tag], "Layers": [one.name for one in layers]})
    add_json(images, "manifest.json", manifest)
