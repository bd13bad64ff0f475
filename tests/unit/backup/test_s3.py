"""`S3` against a scripted server on loopback. Pauses between attempts pass on a virtual clock."""

import hashlib
import io
import os
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from random import Random
from types import SimpleNamespace

import botocore.endpoint
import pytest

from crdtkv.backup import s3
from crdtkv.backup.destination import UnreadableObject
from crdtkv.backup.repository import LEASE_S, RENEW_S, TRUSTED_S, Repository
from crdtkv.cli.cluster.backup_repository import remove
from crdtkv.errors import StorageError
from tests.services.seaweedfs import environment_for, foreign_settings

from .test_repository import RUN, manifest_of, steps_of

CONTENT = Random(1).randbytes(3 << 20)


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def answer(self, status, body=b"", headers=None, sent=None):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), "Connection": "close", **(headers or {})}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body[:sent])

    def refuse(self, status, code):
        self.answer(status, f"<Error><Code>{code}</Code></Error>".encode())

    def hang_up(self):
        self.close_connection = True

    def serve(self):
        store = self.server
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.key = self.path.removeprefix("/bucket/")
        store.requests += 1
        if store.now_s < store.fails_until_s:
            store.fault(self)
        elif "list-type" in self.path:
            self.listing(store)
        else:
            getattr(self, self.command.lower())(store)

    do_GET = do_PUT = do_DELETE = serve  # noqa: N815

    def listing(self, store):
        rows = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(content)}</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
            f"<StorageClass>{store.storage_class.get(key, 'STANDARD')}</StorageClass></Contents>"
            for key, content in store.objects.items()
            if f"prefix={key.partition('/')[0]}" in self.path
        )
        self.answer(200, f"<ListBucketResult>{rows}</ListBucketResult>".encode())

    def get(self, store):
        if store.storage_class.get(self.key) == "GLACIER":
            return self.refuse(403, "InvalidObjectState")
        start = int(self.headers.get("Range", "bytes=0-")[6:-1])
        return self.answer(206 if start else 200, store.objects[self.key][start:], sent=store.breaks_after)

    def put(self, store):
        if "If-None-Match" in self.headers and store.refusal_of_conditions:
            return self.refuse(*store.refusal_of_conditions)
        if "If-None-Match" in self.headers and self.key in store.objects:
            return self.refuse(412, "PreconditionFailed")
        store.objects[self.key] = self.body
        return self.answer(200)

    def delete(self, store):
        store.objects.pop(self.key, None)
        self.answer(204, headers={"x-amz-delete-marker": "true"} if store.has_versions else {})


class Store(HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Request)
        self.objects, self.storage_class = {}, {}
        self.now_s = self.fails_until_s = self.requests = 0
        self.fault = self.breaks_after = None
        self.refusal_of_conditions, self.has_versions = None, False

    def sleep(self, seconds):
        self.now_s += seconds

    def fail_for(self, seconds, fault):
        self.fails_until_s, self.fault = self.now_s + seconds, fault


@pytest.fixture
def store(monkeypatch):
    with Store() as store:
        for name in foreign_settings():
            monkeypatch.delenv(name)
        for name, value in environment_for(f"http://127.0.0.1:{store.server_port}").items():
            monkeypatch.setenv(name, value)
        clock = SimpleNamespace(sleep=store.sleep, monotonic=lambda: store.now_s)
        monkeypatch.setattr(s3, "time", clock)
        monkeypatch.setattr(botocore.endpoint, "time", clock)
        threading.Thread(target=store.serve_forever, args=(0.01,), daemon=True).start()
        yield store
        store.shutdown()


@pytest.fixture
def bucket(store):
    assert os.environ["AWS_ENDPOINT_URL"].endswith(f":{store.server_port}")
    return s3.S3("bucket", "")


@pytest.mark.long
@pytest.mark.parametrize(
    "fault",
    [
        pytest.param(lambda request: request.refuse(500, "InternalError"), id="errors"),
        pytest.param(lambda request: request.refuse(503, "SlowDown"), id="throttling"),
        pytest.param(lambda request: request.hang_up(), id="no answer"),
        pytest.param(lambda request: request.answer(200, b"never sent", sent=0), id="only headers"),
    ],
)
def test_every_request_outlasts_a_minute_of_faults(store, bucket, fault):
    store.fail_for(60, fault)
    bucket.put("files/one", io.BytesIO(b"content"))
    store.fail_for(60, fault)
    assert bucket.listing("files")["one"].size == len(b"content")
    store.fail_for(60, fault)
    assert b"".join(bucket.chunks("files/one")) == b"content"
    store.fail_for(60, fault)
    bucket.delete("files/one")
    assert store.objects == {}


def test_a_broken_download_continues_where_it_stopped(store, bucket):
    store.objects["files/one"], store.breaks_after = CONTENT, 1 << 20
    assert b"".join(bucket.chunks("files/one")) == CONTENT
    assert store.requests == 3


def test_a_lasting_outage_ends_a_request_within_the_lease_of_a_sweep(store, bucket):
    store.fail_for(LEASE_S, lambda request: request.refuse(500, "InternalError"))
    with pytest.raises(StorageError, match="deleting files/one failed: InternalError"):
        bucket.delete("files/one")
    attempt_s = s3._CONFIG.connect_timeout + s3._CONFIG.read_timeout
    assert attempt_s + store.now_s + attempt_s < LEASE_S - TRUSTED_S
    assert RENEW_S + 60 + attempt_s < TRUSTED_S


def test_a_refusal_is_not_repeated(store, bucket):
    store.fail_for(60, lambda request: request.refuse(403, "AccessDenied"))
    with pytest.raises(StorageError, match="AccessDenied"):
        bucket.listing("files")
    assert store.requests == 1


def test_a_manifest_whose_acknowledgment_is_lost_keeps_its_name(store, bucket):
    def lose_the_answer(request):
        if request.command != "PUT":
            return request.listing(store)
        store.objects[request.key] = request.body
        return request.hang_up()

    store.fail_for(0.01, lose_the_answer)
    assert Repository(bucket).publish(RUN, manifest_of("one"), may_rename=True).name == "one"
    assert [*store.objects] == ["manifests/one.json"]


@pytest.mark.parametrize("refusal", [None, (501, "NotImplemented"), (400, "NotImplemented"), (400, "InvalidArgument")])
def test_a_new_object_replaces_none_if_the_server_has_conditional_writes(store, bucket, refusal):
    store.refusal_of_conditions = refusal
    for content in (b"first", b"second"):
        bucket.put_new("manifests/one", content)
    assert store.objects == {"manifests/one": b"second" if refusal else b"first"}


def test_an_archived_file_is_not_reused(store, bucket):
    repository, (cold, cool) = Repository(bucket), (hashlib.sha256(one).hexdigest() for one in (b"cold", b"cool"))
    list(steps_of(repository, "old", b"cold", b"cool"))
    store.storage_class = {f"files/{cold}": "GLACIER", f"files/{cool}": "GLACIER_IR"}
    assert repository.reserve(RUN, manifest_of("new", b"cold", b"cool")) == {cold}
    with pytest.raises(UnreadableObject, match="the object is archived"):
        list(bucket.chunks(f"files/{cold}"))


@pytest.mark.parametrize(("has_versions", "freed", "kept"), [(False, 4, 0), (True, 0, 4)])
def test_old_versions_are_not_reported_as_freed(store, bucket, has_versions, freed, kept):
    list(steps_of(Repository(bucket), "old", b"file"))
    store.has_versions = has_versions
    found, text = remove(Repository(bucket), ["old"])
    assert (found["freed_bytes"], found["versioned_bytes"], "old versions" in text) == (freed, kept, has_versions)


def test_a_walk_ends_at_its_bound(store, bucket):
    store.objects = {f"changes/a@{number}": b"" for number in range(4)}
    assert [name for name, _ in bucket.walk("changes", "a@", "a@2")] == ["a@0", "a@1"]
