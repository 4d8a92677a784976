"""Debian's Knot, as the primary name server of one zone that accepts signed updates."""

import base64
import contextlib
import os
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import dns.rdatatype
import pytest

from tests.support.ports import free_port
from tests.support.waiting import until

ZONE = "example.net"
"""A public name, because only that gets a certificate without a setting."""
KNOTD = shutil.which("knotd") or shutil.which("/usr/sbin/knotd")
needs_knot = pytest.mark.skipif(not KNOTD, reason="needs Debian's knot")
CONFIG = """
server:
  rundir: {folder}
  listen: {host}@{port}
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
control:
  listen: /proc/self/cwd/control
database:
  storage: {folder}
key:
  - id: orca
    algorithm: hmac-sha256
    secret: {secret}
  - id: reader
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: write
    key: orca
    action: [transfer, update]
  - id: read
    key: reader
    action: transfer
zone:
  - domain: {zone}
    file: {folder}/zone
    acl: [write, read]
"""


@dataclass
class Knot:
    """`network` returns a context in which sockets and processes are on the server's network."""

    folder: Path
    host: str
    port: int
    network: object
    secret: str = field(default_factory=lambda: base64.b64encode(os.urandom(32)).decode())
    process: subprocess.Popen | None = None

    @property
    def server(self):
        return f"{self.host}:{self.port}"

    @property
    def add_command(self):
        """The arguments of `orca` that manage the zone, given `secret` as the input."""
        return ("address", "zone", "add", ZONE, "--provider", "rfc2136", "--server", self.server, "--key-id", "orca")

    def start(self):
        def responds():
            assert self.process.poll() is None, (self.folder / "log").read_text()
            with contextlib.suppress(OSError, dns.exception.Timeout):
                return self.values(ZONE, "SOA")

        with self.network(), (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen(
                [KNOTD, "-c", self.folder / "conf"], cwd=self.folder, stdout=log, stderr=log
            )
        until(responds, "Knot serves the zone")

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def query(self, name, kind="A"):
        """Return the values and the TTL."""
        with self.network():
            answer = dns.query.tcp(dns.message.make_query(name, kind), self.host, 30, self.port).answer
        found = [one for one in answer if one.rdtype == dns.rdatatype.from_text(kind)]
        return {value.to_text() for one in found for value in one}, found[0].ttl if found else 0

    def values(self, name, kind="A"):
        return self.query(name, kind)[0]


@contextlib.contextmanager
def running_knot(folder, records="", *, host="127.0.0.1", network=contextlib.nullcontext):
    """Serve `ZONE` with further `records`, in zone file syntax."""
    knot = Knot(folder / "knot", host, free_port(), network)
    knot.folder.mkdir()
    (knot.folder / "conf").write_text(CONFIG.format(zone=ZONE, **vars(knot)))
    (knot.folder / "zone").write_text(f"$TTL 300\n@ SOA ns admin 1 60 60 600 1\n@ NS ns\nns A {host}\n{records}\n")
    try:
        knot.start()
        yield knot
    finally:
        knot.stop()
