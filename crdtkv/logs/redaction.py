"""How logs and traces name a request of a key: by bucket, type and a hash, never by the key."""

from hashlib import blake2b

from crdtkv.ids import printable


def key_hash(identity: bytes) -> str:
    """Return the hash that stands for a key, the same in all logs and traces; "" for no key."""
    return blake2b(identity, digest_size=8).hexdigest() if identity else ""


def attributes_of(operation: str, identity: bytes, level: str) -> dict[str, str]:
    """Return the attributes of a span, named by the conventions of OpenTelemetry for databases."""
    bucket, type_tag, *_ = [*identity.split(b"\0", 2), b"", b""]
    return {
        "db.system.name": "crdtkv",
        "db.operation.name": operation,
        "db.collection.name": printable(bucket),
        "crdtkv.type": printable(type_tag),
        "crdtkv.level": level,
        "crdtkv.key": key_hash(identity),
    }
