"""Run Caddy, HAProxy, nginx or socat in front of an address, as the current user and with their default behaviour."""

import contextlib
import getpass
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.support.ports import free_port
from tests.support.waiting import until

PROGRAMS = ("caddy", "haproxy", "nginx", "socat")
needs_proxies = pytest.mark.skipif(not all(map(shutil.which, PROGRAMS)), reason=f"needs {', '.join(PROGRAMS)}")

CADDYFILE = """\
{{
    admin off
}}
http://:{port} {{
    bind 127.0.0.1
    reverse_proxy {upstream}
}}
"""
HAPROXY_CFG = """\
listen api
    mode http
    bind 127.0.0.1:{port}
    server node {upstream}
"""
NGINX_CONF = """\
user {user};
daemon off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    server {{
        listen 127.0.0.1:{port};
        location / {{ proxy_pass http://{upstream}; }}
    }}
}}
"""


@contextlib.contextmanager
def running_proxy(program, upstream):
    """Yield the loopback port of a proxy for `upstream`, which is a loopback port or the path of a unix socket."""
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="orca-proxy-") as directory:
        command = _command(program, port, upstream, Path(directory, "config"))
        environ = {"PATH": os.environ["PATH"], "HOME": directory}
        with subprocess.Popen(command, env=environ, start_new_session=True) as process:
            try:
                until(lambda: _accepts(port), f"{program} listens")
                yield port
            finally:
                os.killpg(process.pid, signal.SIGKILL)


def _command(program, port, upstream, config):
    is_socket = isinstance(upstream, Path)
    address = f"127.0.0.1:{upstream}"

    if program == "caddy":
        config.write_text(CADDYFILE.format(port=port, upstream=f"unix/{upstream}" if is_socket else address))
        return ["caddy", "run", "--adapter", "caddyfile", "--config", config]
    if program == "haproxy":
        config.write_text(HAPROXY_CFG.format(port=port, upstream=upstream if is_socket else address))
        return ["haproxy", "-f", config]
    if program == "nginx":
        target = f"unix:{upstream}" if is_socket else address
        config.write_text(NGINX_CONF.format(user=getpass.getuser(), port=port, upstream=target))
        return ["nginx", "-p", config.parent, "-c", config, "-e", "stderr"]
    return ["socat", f"TCP-LISTEN:{port},bind=127.0.0.1,fork", f"UNIX:{upstream}" if is_socket else f"TCP:{address}"]


def _accepts(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
