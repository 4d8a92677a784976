"""The benchmark's clients. They use bare sockets, because they share the cores with the hosts."""

import re
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

TIMEOUT_S = 120
PASSWORD = "bench"


def connect(cluster, host, port):
    link = cluster.client.tcp_socket()
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    link.settimeout(TIMEOUT_S)
    link.connect((host.address, port))
    return link


def request_times_s(project, method, clients, seconds, body=b"", *, path="/", through=None, interval_s=0):
    """Send requests through the route, by default back to back and on the owner. Return how long each has taken."""
    head = f"{method} {path} HTTP/1.1\r\nHost: {project.domain}\r\nContent-Length: {len(body)}\r\n\r\n"
    request = head.encode() + body
    end_at = time.monotonic() + seconds

    def run_client(_number):
        times_s = []
        with connect(project.cluster, through or project.owner, 80) as link:
            while (began_at := time.monotonic()) < end_at:
                link.sendall(request)
                _receive_success(link)
                times_s.append(time.monotonic() - began_at)
                if interval_s:
                    time.sleep(max(0, interval_s - times_s[-1]))
        return times_s

    with ThreadPoolExecutor(clients) as threads:
        return [time_s for times_s in threads.map(run_client, range(clients)) for time_s in times_s]


def _receive_success(link):
    response = b""
    while b"\r\n\r\n" not in response:
        received = link.recv(4096)
        assert received, "the server closed the connection"
        response += received
    assert response.startswith(b"HTTP/1.1 200 "), response


def read_times_s(projects, seconds, pause_s):
    """Exchange a line with each project's published port in turns, and return the times of each."""
    links = [connect(project.cluster, project.owner, project.port) for project in projects]
    times_s = [[] for _ in links]
    end_at = time.monotonic() + seconds
    while time.monotonic() < end_at:
        for link, own_times_s in zip(links, times_s, strict=True):
            if pause_s:
                time.sleep(pause_s)
            began_at = time.monotonic()
            link.sendall(b"read\n")
            assert link.recv(1), "the server closed the connection"
            own_times_s.append(time.monotonic() - began_at)

    for link in links:
        link.close()
    return times_s


def pgbench(project, *arguments):
    """Run pgbench against the project's published port, and return its output."""
    server = ("-h", project.owner.address, "-p", str(project.port), "-U", "postgres")
    command = project.cluster.client.command(
        "env", f"PGPASSWORD={PASSWORD}", "pgbench", *server, *arguments, "postgres"
    )
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def transactions_per_s(project, clients, seconds):
    output = pgbench(project, "-n", "-c", str(clients), "-T", str(max(1, round(seconds))))
    return float(re.search(r"tps = ([\d.]+)", output)[1])
