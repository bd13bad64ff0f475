"""`S3`: a `Destination` in an S3-compatible object store; no other module imports boto3.

Credentials, region and endpoint are found by the SDK, as for the AWS CLI. Its messages may quote an access key or an
endpoint with a password, so errors carry only a code, and its debug log, which shows request headers, stays off.

RocksDB's files are tens of megabytes, so each is one PUT, and a killed upload leaves no parts behind.
"""

import base64
import contextlib
import hashlib
import logging
import re
from collections.abc import Iterator
from typing import IO

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from urllib3.exceptions import HTTPError

from crdtkv.backup.destination import MissingObject, Stored
from crdtkv.errors import StorageError

#: With these, a request ends well within `repository.LEASE_S`.
_CONFIG = Config(
    connect_timeout=10,
    read_timeout=30,
    retries={"mode": "standard", "total_max_attempts": 4},
    max_pool_connections=16,
    # Many compatible servers reject the SDK's newer checksums. All of them check Content-MD5.
    request_checksum_calculation="when_required",
    response_checksum_validation="when_required",
)
_CREDENTIALS = "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
_ENDPOINT = "check the network and AWS_ENDPOINT_URL"
_REMEDIES = {
    **dict.fromkeys(("InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "ProfileNotFound"), _CREDENTIALS),
    **dict.fromkeys(("NoCredentialsError", "PartialCredentialsError"), _CREDENTIALS),
    **dict.fromkeys(("EndpointConnectionError", "ConnectTimeoutError", "ConnectionClosedError"), _ENDPOINT),
    "ValueError": "check AWS_ENDPOINT_URL and the other AWS settings",
    "AccessDenied": "the credentials must allow listing, reading, writing and deleting objects",
    "NoSuchBucket": "create the bucket first",
    "SSLError": "check the server's certificate and AWS_CA_BUNDLE",
}


class S3:
    """The objects of a bucket below a prefix, which is empty or ends with a slash."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self.shown = f"s3://{bucket}/{prefix}".rstrip("/")
        self._bucket = bucket
        self._prefix = prefix
        logging.getLogger("botocore").setLevel(logging.CRITICAL)
        with self._explained("connecting"):
            self._client = boto3.session.Session().client("s3", config=_CONFIG)

    def listing(self, folder: str) -> dict[str, Stored]:
        """Return the objects of a folder by name."""
        start = f"{self._prefix}{folder}/"
        with self._explained(f"listing {folder}/"):
            pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=self._bucket, Prefix=start)
            return {
                one["Key"].removeprefix(start): Stored(one["Size"], one["LastModified"].timestamp())
                for page in pages
                for one in page.get("Contents", ())
            }

    def put(self, key: str, content: IO[bytes]) -> None:
        """Store a whole file; the server checks what it received."""
        with self._explained(f"writing {key}"):
            digest = hashlib.md5(usedforsecurity=False)
            content.seek(0)
            while chunk := content.read(1 << 20):
                digest.update(chunk)
            content.seek(0)
            checksum = base64.b64encode(digest.digest()).decode()
            self._client.put_object(Bucket=self._bucket, Key=self._prefix + key, Body=content, ContentMD5=checksum)

    def chunks(self, key: str) -> Iterator[bytes]:
        """Yield the content of an object."""
        with self._explained(f"reading {key}"):
            body = self._client.get_object(Bucket=self._bucket, Key=self._prefix + key)["Body"]
            with contextlib.closing(body):
                yield from body.iter_chunks(1 << 20)

    def delete(self, key: str) -> None:
        """Delete an object, if it exists."""
        with self._explained(f"deleting {key}"), contextlib.suppress(self._client.exceptions.NoSuchKey):
            self._client.delete_object(Bucket=self._bucket, Key=self._prefix + key)

    @contextlib.contextmanager
    def _explained(self, action: str) -> Iterator[None]:
        try:
            yield
        except (ClientError, BotoCoreError, HTTPError, ValueError, OSError) as error:
            code = type(error).__name__
            if isinstance(error, ClientError):
                told = str(error.response.get("Error", {}).get("Code"))
                code = told if re.fullmatch(r"[A-Za-z]{1,40}|[0-9]{3}", told) else code
            text = f"{self.shown}: {action} failed: {code}" + (f": {_REMEDIES[code]}" if code in _REMEDIES else "")
            raise (MissingObject if code == "NoSuchKey" else StorageError)(text) from None
