"""A real S3-compatible server, SeaweedFS, inside a network namespace, and a mock of the errors of Amazon's."""

import contextlib
import json
import shutil
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.support.http_client import request
from tests.support.scratch import scratch_directory
from tests.support.waiting import until

CREDENTIALS = {"AWS_ACCESS_KEY_ID": "orca-test-key", "AWS_SECRET_ACCESS_KEY": "orca-test-s3-secret"}
needs_s3 = pytest.mark.skipif(
    not (shutil.which("weed") and shutil.which("restic")), reason="needs restic and SeaweedFS's weed"
)
ERRORS = {
    "NoSuchBucket": (404, "The specified bucket does not exist"),
    "InvalidAccessKeyId": (403, "The AWS Access Key Id you provided does not exist in our records."),
    "SignatureDoesNotMatch": (403, "The request signature we calculated does not match the signature you provided."),
    "ExpiredToken": (400, "The provided token has expired."),
}


@contextlib.contextmanager
def rejecting_s3(code):
    """Yield the URL of a repository on loopback, whose server responds to everything with one of the `ERRORS`."""
    status, message = ERRORS[code]

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.do_HEAD()
            self.wfile.write(f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())

        def do_HEAD(self):
            self.send_response(status)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield f"s3:http://127.0.0.1:{server.server_port}/backups"
        finally:
            server.shutdown()


@contextlib.contextmanager
def running_s3(namespace):
    """Yield the URL of a repository that does not exist yet, in a bucket that restic creates."""
    assert shutil.which("weed"), "mark the test with needs_s3, which skips it before it has changed anything"
    with scratch_directory() as directory, (directory / "log").open("wb") as log:
        keys = dict(zip(("accessKey", "secretKey"), CREDENTIALS.values(), strict=True))
        identity = {"name": "orca", "credentials": [keys], "actions": ["Admin", "Read", "Write", "List"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        options = (
            f"-ip={namespace.address} -dir=. -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=256 "
            "-volume.max=32 -volume.minFreeSpace=0 -s3 -s3.config=s3.json -s3.port.iceberg=0"
        )
        # It puts sockets with fixed names into /tmp.
        script = f'mount -t tmpfs tmpfs /tmp && exec "$0" server {options}'
        command = namespace.command(
            "setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "sh", "-c", script, shutil.which("weed")
        )
        with subprocess.Popen(command, cwd=directory, stdout=log, stderr=log, env={"PATH": "/usr/bin:/bin"}) as process:

            def responds():
                assert process.poll() is None, (directory / "log").read_text()[-3000:]
                return request(namespace, "GET", f"http://{namespace.address}:8333/").status == 403

            try:
                until(responds, "SeaweedFS responds", 200)
                yield f"s3:http://{namespace.address}:8333/backups/orca"
            finally:
                process.kill()
