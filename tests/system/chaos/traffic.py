"""Collect the outcome of every request: from the client on each host, and through each host's ingress."""

import json
import socket
import time
from dataclasses import dataclass

from tests.support.hosts.network import socket_in
from tests.system.chaos.workload import DOMAINS, Release

REPORT_PORT = 9000


@dataclass(frozen=True)
class Outcome:
    """A request for `name` from or through `host`. `service` responded, unless there is an `error`.

    A database has acknowledged `row`; `files` is the identifier that `initdb` gave its data.
    """

    host: str
    name: str
    via: str
    sent_at: float
    ended_at: float
    error: str = ""
    service: str = ""
    release: Release | None = None
    row: str = ""
    files: str = ""


class Traffic:
    """`judge` is called with each outcome. `latest` has the last one for each host, name and protocol."""

    def __init__(self, cluster, judge):
        self.latest = {}
        self._cluster = cluster
        self._judge = judge
        self._reports = socket_in(f"/run/netns/{cluster.client.name}", socket.SOCK_DGRAM)
        self._reports.bind((cluster.client.address, REPORT_PORT))
        self._reports.settimeout(0.5)

    def close(self):
        self._reports.close()

    def receive_report(self):
        try:
            report, (address, _) = self._reports.recvfrom(4096)
        except TimeoutError:
            return
        names = {host.address: host.name for host in self._cluster.hosts}
        if address in names:  # without Docker's NAT rules, as while its engine restarts, the host is unknown
            self._add(names[address], **json.loads(report))

    def request_domains(self, host):
        for name, domain in DOMAINS.items():
            sent_at, reply = time.time(), self._cluster.request(host, domain, "/")
            result = reply.json() if reply.status == 200 else {"error": f"{reply.status} {reply.text[:100].strip()}"}
            self._add(host.name, name=name, via="ingress", sent_at=sent_at, **result)

    def _add(self, host, release=None, **fields):
        outcome = Outcome(host, ended_at=time.time(), release=release and Release(*release), **fields)
        self._judge(outcome)
        self.latest[host, outcome.name, outcome.via] = outcome
