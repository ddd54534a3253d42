"""Errors of an external store: which cause is named, who is told, and what is sent again."""

from __future__ import annotations

import collections
import os
import ssl
import subprocess
import threading
import urllib.parse
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import hustings as hs
from harness import eventually
from skips import program

MB = 1 << 20


class Handler(BaseHTTPRequestHandler):
    """As much of S3 as a node uses. A real server cannot be made to give these errors."""

    protocol_version = "HTTP/1.1"

    def handle(self):
        with suppress(ConnectionError):  # a node that stops does not wait for its answers
            super().handle()

    def serve(self):
        server, (path, _, query) = self.server, self.path.partition("?")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, answer = 200, b""
        part = int(urllib.parse.parse_qs(query).get("partNumber", [0])[0])
        server.requests[part or query] += 1
        if error := server.error_for(self.command, part):
            status, answer = error[0], f"<Error><Code>{error[1]}</Code></Error>".encode()
        elif part:
            server.parts[part] = body
        elif query.startswith("uploads"):
            answer = b"<Result><UploadId>1</UploadId></Result>"
        elif "uploadId" in query:
            server.objects[path] = b"".join(x for _, x in sorted(server.parts.items()))
            answer = b"<Result><ETag>1</ETag></Result>"
        elif "list-type" in query:
            answer = b"<ListBucketResult/>"
        elif self.command == "PUT":
            server.objects[path] = body
        elif self.command != "DELETE":
            status, answer = 200 if path in server.objects else 404, server.objects.get(path, b"")
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", self.date_time_string())
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else answer)

    def __getattr__(self, name):
        if name.startswith("do_"):
            return self.serve
        raise AttributeError(name)

    def log_message(self, *_):
        pass


@pytest.fixture
def s3(monkeypatch):
    """A server on this machine. No variable leads to the developer's own cloud account."""
    for name in [x for x in os.environ if x.startswith("AWS_")]:
        monkeypatch.delenv(name)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.objects, server.parts, server.requests = {}, {}, collections.Counter()
        server.error_for = lambda _method, _part: None
        for name, value in {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}",
            "AWS_ACCESS_KEY_ID": "made-up",
            "AWS_SECRET_ACCESS_KEY": "made-up",
            "AWS_EC2_METADATA_DISABLED": "true",
            "NO_PROXY": "*",
            "no_proxy": "*",
        }.items():
            monkeypatch.setenv(name, value)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.shutdown()


def local(**options):
    config = hs.Config.ci()
    return hs.Cluster.local(1, slots=1, config=config, external_store="s3://values/app", **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "words"),
    [
        ((403, "QuotaExceeded"), "make room"),
        ((403, "RequestTimeTooSkewed"), "clocks"),
        ((400, "ExpiredToken"), "credentials have expired"),
        ((403, "AccessDenied"), "policy"),
    ],
)
def test_only_wrong_credentials_keep_a_voter_down_and_the_status_names_other_causes(
    s3, tmp_path, monkeypatch, error, words
):
    # Also in the suite `values`, a small task must need no store.
    monkeypatch.delenv("HUSTINGS_LIMITS__PAYLOAD_BYTES", raising=False)
    with local(data_dir=tmp_path) as cluster:
        assert cluster.submit(len, bytes(MB)).result(60) == MB
    s3.error_for = lambda _method, _part: error
    with local(data_dir=tmp_path) as cluster:
        assert cluster.submit(abs, -1).result(60) == 1
        members = lambda: cluster._client.status()["members"]  # noqa: E731
        eventually(lambda: any(words in (x["store_problem"] or "") for x in members()))
    for wrong in [(403, "InvalidAccessKeyId"), (400, "InvalidToken")]:
        s3.error_for = lambda _method, _part, wrong=wrong: wrong
        with pytest.raises(hs.ConfigError, match="credentials are wrong"):
            local(data_dir=tmp_path)


@pytest.mark.slow
def test_a_script_that_waits_for_a_task_is_told_what_holds_that_up(s3, recwarn, caplog):
    def is_told():
        hs.wait([last], 1)
        said = [*(str(x.message) for x in recwarn), caplog.text]
        return any("cannot continue" in x and "credentials have expired" in x for x in said)

    with local() as cluster:
        s3.error_for = lambda _method, _part: (400, "ExpiredToken")
        last = cluster.submit(len, cluster.submit(bytes, MB))
        eventually(is_told, 60)
        s3.error_for = lambda _method, _part: None
        assert last.result(60) == MB


def test_only_the_failed_part_is_sent_again(s3):
    def error_for(_method, part):
        return (400, "RequestTimeout") if part == 2 and s3.requests[2] < 3 else None

    s3.error_for = error_for
    with local() as cluster:
        assert cluster.submit(bytes, 9 * MB).result(60) == bytes(9 * MB)
    assert (s3.requests[1], s3.requests[2]) == (1, 3)


@pytest.mark.slow
def test_a_private_authority_is_trusted_if_the_variable_names_it(s3, tmp_path, monkeypatch):
    command = """req -x509 -newkey rsa:2048 -nodes -subj /CN=store -out ca.pem -keyout key.pem
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"""
    openssl = program("openssl", package="openssl")
    subprocess.run([openssl, *command.split()], cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "ca.pem", tmp_path / "key.pem")
    s3.get_request = lambda: (context.wrap_socket(s3.socket.accept()[0], server_side=True), None)
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"https://127.0.0.1:{s3.server_port}")
    with pytest.raises(hs.ConfigError, match="AWS_CA_BUNDLE or SSL_CERT_FILE"):
        local()
    monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / "key.pem"))
    with pytest.raises(hs.ConfigError, match="has no certificate"):
        local()
    monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / "ca.pem"))
    with local() as cluster:
        assert cluster.submit(len, bytes(MB)).result(60) == MB


def test_an_incomplete_set_of_variables_does_not_lead_to_the_role_of_the_machine(s3, monkeypatch):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    for name in ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_METADATA_ENDPOINT"):
        monkeypatch.setenv(name, os.environ["AWS_ENDPOINT_URL"])
    with pytest.raises(hs.ConfigError, match="needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"):
        local()
    assert not s3.requests


def test_after_ctrl_c_the_deletion_of_values_gives_up_soon(s3, monkeypatch, capfd):
    monkeypatch.setattr("hustings._client.interrupts.PATIENCE_S", 0.1)
    released = threading.Event()
    try:
        with suppress(KeyboardInterrupt), local() as cluster:
            assert cluster.submit(len, bytes(MB)).result(60) == MB
            s3.error_for = lambda _method, _part: released.wait() and None
            raise KeyboardInterrupt
    finally:
        released.set()
    assert "did not end within 100ms" in capfd.readouterr().err
