"""`S3`: a `Destination` in an S3-compatible object store; no other module imports boto3.

Credentials, region and endpoint are found by the SDK, as for the AWS CLI. Its messages may quote an access key or an
endpoint with a password, so errors carry only a code, and its debug log, which shows request headers, stays off.

RocksDB's files are tens of megabytes, so each is one PUT, and a killed upload leaves no parts behind.

The SDK repeats a failed request, but `_retry_after_s` tells it when. Its own policies count attempts and share a quota,
so they promise no length of time. It does not repeat a download that has begun; `chunks` asks for the rest.
"""

import base64
import contextlib
import hashlib
import io
import logging
import random
import re
import time
from collections.abc import Iterator
from http import HTTPStatus
from typing import IO, Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, HTTPClientError
from botocore.exceptions import ConnectionError as ConnectingError
from urllib3.exceptions import HTTPError

from crdtkv.backup.destination import MissingObject, Stored, UnreadableObject
from crdtkv.errors import StorageError

#: A request is repeated for this long after its first failure, with pauses of up to `PAUSE_MAX_S`.
PATIENCE_S, PAUSE_MAX_S = 65.0, 4.0
#: With these, a request and its repetitions end within `repository.LEASE_S - repository.TRUSTED_S`.
_CONFIG = Config(
    connect_timeout=10,
    read_timeout=30,
    retries={"mode": "standard", "total_max_attempts": 1},
    max_pool_connections=16,
    # Many compatible servers reject the SDK's newer checksums. All of them check Content-MD5.
    request_checksum_calculation="when_required",
    response_checksum_validation="when_required",
)
_PASSING_STATUSES = (408, 429, 500, 502, 503, 504)
_PASSING_CODES = ("RequestTimeout", "SlowDown", "BadDigest", "IncompleteBody", "ConditionalRequestConflict")
#: The storage classes whose objects are listed, but must be restored before they can be read.
_ARCHIVES = ("GLACIER", "DEEP_ARCHIVE")
_ERRORS = {"NoSuchKey": MissingObject, "InvalidObjectState": UnreadableObject}
_CREDENTIALS = "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
_ENDPOINT = "check the network and AWS_ENDPOINT_URL"
_REMEDIES = {
    **dict.fromkeys(("InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "ProfileNotFound"), _CREDENTIALS),
    **dict.fromkeys(("NoCredentialsError", "PartialCredentialsError"), _CREDENTIALS),
    **dict.fromkeys(("EndpointConnectionError", "ConnectTimeoutError", "ConnectionClosedError"), _ENDPOINT),
    "ValueError": "check AWS_ENDPOINT_URL and the other AWS settings",
    "AccessDenied": "the credentials must allow listing, reading, writing and deleting objects",
    "InvalidObjectState": "the object is archived: restore it to a storage class that can be read",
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
        self._client.meta.events.register("needs-retry.s3", _retry_after_s)

    def listing(self, folder: str) -> dict[str, Stored]:
        """Return the objects of a folder by name."""
        return dict(self.walk(folder))

    def walk(self, folder: str, prefix: str = "", stop: str = "") -> Iterator[tuple[str, Stored]]:
        """Yield some of them. Buckets list in order, except for the directory buckets of S3 Express."""
        start, is_sorted = f"{self._prefix}{folder}/", not self._bucket.endswith("--x-s3")
        with self._explained(f"listing {folder}/"):
            paginator = self._client.get_paginator("list_objects_v2")
            for page in paginator.paginate(Bucket=self._bucket, Prefix=start + prefix if is_sorted else start):
                for one in page.get("Contents", ()):
                    name, is_archived = one["Key"].removeprefix(start), one.get("StorageClass") in _ARCHIVES
                    if name.startswith(prefix) and (not stop or name < stop):
                        yield name, Stored(one["Size"], one["LastModified"].timestamp(), is_archived)
                    elif is_sorted:
                        return

    def folders(self, folder: str) -> list[str]:
        """Return the folders in a folder, without listing their objects."""
        start, found = f"{self._prefix}{folder}/", set()
        with self._explained(f"listing {folder}/"):
            paginator = self._client.get_paginator("list_objects_v2")
            for page in paginator.paginate(Bucket=self._bucket, Prefix=start, Delimiter="/"):
                # A server that ignores the delimiter must not make an archive look shorter.
                for one in (*page.get("CommonPrefixes", ()), *page.get("Contents", ())):
                    name, slash, _ = one.get("Prefix", one.get("Key")).removeprefix(start).partition("/")
                    if name and slash:
                        found.add(name)
        return sorted(found)

    def put(self, key: str, content: IO[bytes]) -> None:
        """Store a whole file; the server checks what it received."""
        with self._explained(f"writing {key}"):
            self._put(key, content)

    def put_new(self, key: str, content: bytes) -> None:
        """Store an object unless the key has one; a server without conditional writes stores it in any case."""
        with self._explained(f"writing {key}"):
            try:
                self._put(key, io.BytesIO(content), IfNoneMatch="*")
            except ClientError as error:
                status = error.response["ResponseMetadata"]["HTTPStatusCode"]
                if status in (HTTPStatus.NOT_IMPLEMENTED, HTTPStatus.BAD_REQUEST):  # any other cause fails again
                    self._put(key, io.BytesIO(content))
                elif status != HTTPStatus.PRECONDITION_FAILED:
                    raise

    def is_exclusive(self, own_key: str) -> bool:
        """Return whether the server has conditional writes."""
        content = b"".join(self.chunks(own_key))
        self.put_new(own_key, content + b" ")
        return b"".join(self.chunks(own_key)) == content

    def chunks(self, key: str) -> Iterator[bytes]:
        """Yield the content of an object; after a broken connection, continue at the same byte."""
        offset, failures = 0, _Failures()
        with self._explained(f"reading {key}"):
            while True:
                rest = {"Range": f"bytes={offset}-"} if offset else {}
                answer = self._client.get_object(Bucket=self._bucket, Key=self._prefix + key, **rest)
                try:
                    with contextlib.closing(answer["Body"]) as body:
                        for chunk in body.iter_chunks(1 << 20):
                            offset, failures = offset + len(chunk), _Failures()
                            yield chunk
                    return
                except (BotoCoreError, HTTPError, OSError):
                    if (pause_s := failures.pause_s()) is None:
                        raise
                    time.sleep(pause_s)

    def delete(self, key: str, is_durable: bool = True) -> bool:
        """Delete an object, if it exists; return whether the bucket has versioning, and so keeps it."""
        with self._explained(f"deleting {key}"), contextlib.suppress(self._client.exceptions.NoSuchKey):
            return bool(self._client.delete_object(Bucket=self._bucket, Key=self._prefix + key).get("DeleteMarker"))
        return False

    def _put(self, key: str, content: IO[bytes], **conditions: str) -> None:
        digest = hashlib.md5(usedforsecurity=False)
        content.seek(0)
        while chunk := content.read(1 << 20):
            digest.update(chunk)
        content.seek(0)
        md5 = base64.b64encode(digest.digest()).decode()
        self._client.put_object(Bucket=self._bucket, Key=self._prefix + key, Body=content, ContentMD5=md5, **conditions)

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
            raise _ERRORS.get(code, StorageError)(text) from None


class _Failures:
    """The consecutive failures of one transfer."""

    def __init__(self) -> None:
        self._first_at_s: float | None = None

    def pause_s(self) -> float | None:
        """Note a failure; return the pause before the next attempt, None to give up."""
        now_s = time.monotonic()
        if self._first_at_s is None:
            self._first_at_s = now_s
        lasted_s = now_s - self._first_at_s
        jitter = random.uniform(0.5, 1)  # noqa: S311
        return None if lasted_s >= PATIENCE_S else min(lasted_s + 0.1, PAUSE_MAX_S) * jitter


def _retry_after_s(
    response: Any, caught_exception: Exception | None, request_dict: dict[str, Any], **_: object
) -> float | None:
    """Answer the SDK's event `needs-retry`: return the pause before the next attempt, None if there is none."""
    if response is None:
        is_broken = isinstance(caught_exception, (ConnectingError, HTTPClientError))
        may_pass = is_broken and "CERTIFICATE_VERIFY_FAILED" not in str(caught_exception)
    else:
        http, parsed = response
        may_pass = http.status_code in _PASSING_STATUSES or parsed.get("Error", {}).get("Code") in _PASSING_CODES
    failures: _Failures = request_dict["context"].setdefault("crdtkv_failures", _Failures())
    return failures.pause_s() if may_pass else None
