"""The URL of a Redis or Valkey, as an application has it in its settings.

No message quotes the URL: in a malformed one, any part may be the password.
"""

import os
import re
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import redis
from redis.connection import parse_url

from crdtkv.errors import ConfigError

_SCHEMES = {"redis": "redis", "rediss": "rediss", "valkey": "redis", "valkeys": "rediss", "unix": "unix"}
#: Options that concern only the application: the form of its replies, its pool, and its name.
_IGNORED = ("decode_responses", "encoding", "legacy_responses", "max_connections", "timeout", "client_name")
_FORM = "the URL must be redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]"


def connection_options(url: str, timeout_s: float) -> dict[str, Any]:
    """Return the arguments of a `redis.ConnectionPool`, without connecting.

    Raises:
        ConfigError: the URL is malformed, or of another kind of server.
    """
    written, _, rest = url.strip().partition("://")
    if (scheme := _SCHEMES.get(written.lower())) is None:
        raise ConfigError(f"the source must be an existing file, or begin with one of {'://, '.join(_SCHEMES)}://")
    options: dict[str, Any] = {
        "password": os.environ.get("REDISCLI_AUTH") or os.environ.get("VALKEYCLI_AUTH"),
        "socket_connect_timeout": timeout_s,
        "socket_timeout": max(timeout_s, 30),
    }
    try:
        parts = urlsplit(f"{scheme}://{rest}")
        if "@" in "".join([parts.fragment, *dict(parse_qsl(parts.query, keep_blank_values=True))]):
            raise ValueError  # redis-py would take the start of the password for a port
        if not re.fullmatch(r"/.+" if scheme == "unix" else r"/?\d*/?", parts.path):
            raise ValueError  # redis-py would read database 0
        options |= parse_url(f"{scheme}://{rest}")  # type: ignore[no-untyped-call]
        options = {name: value for name, value in options.items() if name not in _IGNORED} | {"protocol": 2}
        if "ssl_cert_reqs" in options:  # Celery writes CERT_REQUIRED
            options["ssl_cert_reqs"] = options["ssl_cert_reqs"].lower().removeprefix("cert_")
        redis.ConnectionPool(**options).make_connection()  # checks the options
    except (ValueError, TypeError, AttributeError, redis.RedisError):
        raise ConfigError(f"{_FORM}, with options of redis-py; percent-encode any / ? # [ ] in the password") from None
    return options


def name_of(options: dict[str, Any]) -> str:
    """Return the server and database of some `connection_options`, for messages."""
    address = options.get("path") or f"{options.get('host', 'localhost')}:{options.get('port', 6379)}"
    return f"database {options.get('db', 0)} of {address}"
