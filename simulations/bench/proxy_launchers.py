"""Start the proxies under comparison and their shared upstream. Each has one worker unless its name says otherwise."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import IO, Final

import msgspec
import psutil
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from node.cluster.pki.cluster_ca import encode_key, load_key
from node.cluster.pki.ingress_ca import make_ingress_authority, make_leaf_request, sign_leaf
from node.cluster.pki.tls_credentials import pem_of
from orca.model.ids import ClusterId
from orca.model.units import WallMs
from simulations.bench.node_process import free_port
from simulations.bench.proxy_process import DOMAIN, HOST

START_S: Final = 10.0
BIG_BYTES: Final = 2**20
OURS: Final = "ours"
OURS_TWO_WORKERS: Final = "ours, two workers"
"""Orca with two workers, one per core."""
OURS_WITH_ROUTES: Final = {"ours, 100 routes": 100, "ours, 5,000 routes": 5000}


class Proxy(msgspec.Struct, frozen=True, kw_only=True):
    """A running proxy: its process id, its HTTP and TLS ports and, for Orca, its standard output (`says`)."""

    pid: int
    port: int
    tls_port: int
    says: IO[bytes] | None = None

    def cpu_s(self) -> float:
        """Return the user and system time of all its processes."""
        return sum(sum(one.cpu_times()[:2]) for one in self._processes())

    def rss_mb(self) -> float:
        """Return the resident memory of all its processes."""
        return float(sum(one.memory_info().rss for one in self._processes()) / 2**20)

    def loop_delay_ms(self) -> float:
        """Return the p99 event loop delay since the last call, or 0 for a baseline."""
        if self.says is None:
            return 0.0
        os.kill(self.pid, signal.SIGUSR1)
        return float(self.says.readline())

    def _processes(self) -> list[psutil.Process]:
        first = psutil.Process(self.pid)
        return [first, *first.children()]


def baselines() -> list[str]:
    """Return the installed baselines that `ORCA_BENCH_ONLY` selects."""
    there = [*filter(shutil.which, ("nginx", "haproxy", "caddy")), *filter(find_spec, ("aiohttp",))]
    return [name for name in there if name in os.environ.get("ORCA_BENCH_ONLY", name)]


@contextmanager
def prepared_folder() -> Iterator[Path]:
    """Create a temporary directory for one run, containing a certificate."""
    with tempfile.TemporaryDirectory() as made:
        folder = Path(made)
        folder.chmod(0o755)
        _make_chain(folder)
        yield folder


@contextmanager
def _process(command: list[str], port: int, environment: Mapping[str, str] | None = None) -> Iterator[int]:
    """Run `command`, wait until it listens on `port`, and yield its process id."""
    merged = {**os.environ, **(environment or {})}
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=merged) as process:
        try:
            _await_port(port)
            yield process.pid
        finally:
            process.send_signal(signal.SIGTERM)
            try:
                process.wait(5)
            except subprocess.TimeoutExpired:
                process.kill()


def _await_port(port: int) -> None:
    end = time.monotonic() + START_S
    while time.monotonic() < end:
        try:
            socket.create_connection((HOST, port), 0.2).close()
        except OSError:
            time.sleep(0.05)
        else:
            return
    raise SystemExit(f"nothing is listening on port {port} after {START_S:g} s")


@contextmanager
def _nginx(folder: Path, name: str, server: str, port: int) -> Iterator[int]:
    home = folder / name
    home.mkdir(exist_ok=True)
    paths = " ".join(f"{kind}_temp_path {home};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (home / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {home}/pid; error_log {home}/error.log;\n"
        f"events {{ worker_connections 4096; }}\nhttp {{ access_log off; keepalive_requests 100000000; {paths}\n"
        f"sendfile on; tcp_nodelay on; {server} }}\n"
    )
    with _process(["nginx", "-p", str(home), "-c", str(home / "nginx.conf")], port) as pid:
        yield pid


@contextmanager
def running_upstream(folder: Path) -> Iterator[int]:
    port = free_port()
    (folder / "big").write_bytes(os.urandom(BIG_BYTES))
    body = "x" * 1024
    server = (
        f'server {{ listen {HOST}:{port} backlog=4096; location ~ ^/(small|guarded) {{ return 200 "{body}"; }}\n'
        f'location /closing {{ keepalive_timeout 0; return 200 "{body}"; }}\n'
        f"location /big {{ root {folder}; try_files /big =404; }} }}"
    )
    with _nginx(folder, "upstream", server, port):
        yield port


def _make_chain(folder: Path) -> None:
    """Write a P-256 key and its certificate, both combined and as separate files."""
    at_ms = WallMs(int(time.time() * 1000))
    keys = [encode_key(ec.generate_private_key(ec.SECP256R1())) for _ in range(2)]
    authority = make_ingress_authority(ClusterId("bench"), keys[0], serial=1, at_ms=at_ms)
    leaf = sign_leaf(authority, (DOMAIN, HOST), make_leaf_request(keys[1]), serial=2, at_ms=at_ms)
    key = load_key(keys[1]).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (folder / "web.key").write_bytes(key)
    (folder / "web.crt").write_text(pem_of(leaf))
    (folder / "web.pem").write_bytes(key + pem_of(leaf).encode())


@contextmanager
def running_proxy(name: str, folder: Path, upstream: int) -> Iterator[Proxy]:
    """Run the proxy called `name`."""
    port, tls_port = free_port(), free_port()
    match name:
        case "nginx":
            server = (
                f"upstream one {{ server {HOST}:{upstream}; keepalive 128; keepalive_requests 100000000; }}\n"
                f"server {{ listen {HOST}:{port} backlog=4096; listen {HOST}:{tls_port} ssl backlog=4096;\n"
                "ssl_protocols TLSv1.2 TLSv1.3; "
                f"ssl_certificate {folder}/web.crt; ssl_certificate_key {folder}/web.key;\n"
                "location /socket { proxy_pass http://one; proxy_http_version 1.1;\n"
                "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; }\n"
                "location / { proxy_pass http://one;\n"
                'proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;\n'
                "proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;\n"
                "proxy_set_header X-Request-Id $request_id; } }"
            )
            with _nginx(folder, "proxy", server, port) as pid:
                yield Proxy(pid=pid, port=port, tls_port=tls_port)
        case "haproxy":
            config = folder / "haproxy.cfg"
            config.write_text(
                "global\n  nbthread 1\n  maxconn 4096\ndefaults\n  mode http\n  timeout connect 5s\n"
                "  timeout client 60s\n  timeout server 60s\n  option forwardfor\n  http-reuse always\n"
                f"frontend in\n  bind {HOST}:{port}\n  bind {HOST}:{tls_port} ssl crt {folder}/web.pem\n"
                "  unique-id-format %{+X}o%ci%rt\n"
                "  unique-id-header X-Request-Id\n  default_backend out\n"
                f"backend out\n  server one {HOST}:{upstream}\n"
            )
            with _process(["haproxy", "-db", "-f", str(config)], port) as pid:
                yield Proxy(pid=pid, port=port, tls_port=tls_port)
        case "caddy":
            config = folder / "Caddyfile"
            config.write_text(
                "{\n  admin off\n  auto_https off\n}\n"
                f"http://:{port} {{\n  bind {HOST}\n  reverse_proxy {HOST}:{upstream}\n}}\n"
                f"https://{DOMAIN}:{tls_port}, https://{HOST}:{tls_port} {{\n  bind {HOST}\n"
                f"  tls {folder}/web.crt {folder}/web.key\n  reverse_proxy {HOST}:{upstream}\n}}\n"
            )
            command = ["caddy", "run", "--config", str(config), "--adapter", "caddyfile"]
            with _process(command, port, {"GOMAXPROCS": "1", "HOME": str(folder)}) as pid:
                yield Proxy(pid=pid, port=port, tls_port=tls_port)
        case "aiohttp":
            command = [sys.executable, "-m", "simulations.bench.proxy_aiohttp", *map(str, (upstream, port, tls_port))]
            with _process([*command, str(folder / "web.pem")], port) as pid:
                yield Proxy(pid=pid, port=port, tls_port=tls_port)
        case _:
            routes = OURS_WITH_ROUTES.get(name, 1)
            words = (str(upstream), str(routes), str(folder / "web.pem"), "2" if name == OURS_TWO_WORKERS else "1")
            command = [sys.executable, "-m", "simulations.bench.proxy_process", *words]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
                assert process.stdout is not None
                try:
                    ports = process.stdout.readline().split()
                    yield Proxy(pid=process.pid, port=int(ports[0]), tls_port=int(ports[1]), says=process.stdout)
                finally:
                    process.kill()
