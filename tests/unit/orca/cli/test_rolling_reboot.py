"""`orca nodes reboot` takes one host down at a time, and stops at the first that does not recover."""

from types import SimpleNamespace

import pytest

from orca.cli.servers.prerequisites import Survey
from orca.cli.servers.remote import daemon, power
from orca.cli.servers.rolling_reboot import RollingReboot
from orca.errors import ConflictError, NodeUnreachableError, NotAvailableError

OBSERVATION = {"observer": "a", "at_ms": 0, "state_revision": 1}
SHUTDOWN_S, BOOT_S, CATCH_UP_S, TIMEOUT_S = 20, 60, 90, 600
"""The first three count from the request to reboot."""


class Cluster:
    """Three hosts on a virtual clock. The leader is a."""

    def __init__(self):
        self.now_s = 0.0
        self.hosts = {name: Host(self, name) for name in "abc"}
        self.rebooted, self.notes = [], []
        self.keeps_quorum = True
        self.services, self.warnings = [], []

    def warn(self, text):
        assert not self.rebooted, "a warning comes before the first reboot"
        self.warnings.append(text)

    def sleep(self, seconds):
        self.now_s += seconds

    def reboot(self, *, is_forced=False):
        console = SimpleNamespace(note=self.notes.append, warning=self.warn)
        states = {name: host.state for name, host in self.hosts.items()}
        reboot = RollingReboot(console, list(self.hosts.values()), states, TIMEOUT_S, is_forced=is_forced)
        return reboot.run(is_confirmed=True)

    def quorum(self):
        members = [
            {"id": name, "name": name, "role": "voter", "state": "alive", "lag": 0 if host.has_caught_up else 999}
            for name, host in self.hosts.items()
        ]
        numbers = dict.fromkeys(("term", "epoch", "commit_index", "applied_index", "wanted", "voters_alive"), 3)
        return {"observation": OBSERVATION, "leader": "a", "has_quorum": True, "members": members, **numbers}


class Host:
    """Stands for a `Connection`."""

    def __init__(self, cluster, name):
        self.cluster, self.label = cluster, name
        self.state = daemon.NodeState(is_running=True, node=name, name=name, version="0.7.0", unit="orca.service")
        self.survey = Survey(python="python3", boot="first")
        self.shutdown_s, self.boot_s, self.catch_up_s = SHUTDOWN_S, BOOT_S, CATCH_UP_S
        self.asked_at_s = None
        self.is_lagging = False

    def is_before(self, seconds):
        return self.asked_at_s is not None and self.cluster.now_s < self.asked_at_s + seconds

    @property
    def has_caught_up(self):
        return not self.is_lagging and (self.is_before(self.shutdown_s) or not self.is_before(self.catch_up_s))

    def reconnect(self):
        if self.is_before(self.shutdown_s):
            return
        if self.is_before(self.boot_s):
            raise NodeUnreachableError("connection refused")
        self.survey = self.survey._replace(boot="second")

    def call(self, function, *arguments):
        if function is power.reboot:
            assert not any(host.is_before(host.catch_up_s) for host in self.cluster.hosts.values())
            self.asked_at_s = self.cluster.now_s
            self.cluster.rebooted.append(self.label)
            raise NodeUnreachableError("lost the connection")
        return self.respond(arguments[0].partition("?")[0]) if function is daemon.call_api else self.state

    def respond(self, path):
        names = {"id": self.label, "name": self.label}
        facts = names | {"version": "", "architecture": "", "cpu_milli": 1, "memory_bytes": 1}
        loss = {"node": self.label, "name": self.label, "is_alive": True, "severity": "info", "summary": ""}
        loss |= {"keeps_quorum": self.cluster.keeps_quorum, "has_room": True, "down_s": 0, "impacts": []}
        status = {"observation": OBSERVATION, "cluster": "c", "leader": "a", "nodes": []}
        return {
            "/v1/quorum": self.cluster.quorum(),
            "/v1/status": status | {"services": self.cluster.services},
            "/v1/node": {"facts": facts, "is_leader": False, "allocations": 0},
            "/v1/doctor/if-lost": {"observation": OBSERVATION, "nodes": [loss]},
        }[path]


@pytest.fixture
def cluster(monkeypatch):
    made = Cluster()
    clock = SimpleNamespace(sleep=made.sleep, monotonic=lambda: made.now_s)
    for module in ("hosts", "rolling_reboot"):
        monkeypatch.setattr(f"orca.cli.servers.{module}.time", clock)
    return made


def test_each_host_is_back_before_the_next_and_the_leader_is_last(cluster):
    assert cluster.reboot() == cluster.rebooted == ["b", "c", "a"]
    assert cluster.now_s >= 3 * CATCH_UP_S


@pytest.mark.parametrize("stuck", ["shutdown_s", "boot_s", "catch_up_s"])
def test_host_that_does_not_shut_down_boot_or_catch_up_stops_the_command(cluster, stuck):
    setattr(cluster.hosts["c"], stuck, 10 * TIMEOUT_S)
    with pytest.raises(NotAvailableError):
        cluster.reboot()
    assert cluster.rebooted == ["b", "c"]
    assert cluster.notes[-2:] == ["already rebooted: b", "not rebooted: a"]


def test_nothing_is_rebooted_while_a_voter_lags(cluster):
    cluster.hosts["c"].is_lagging = True
    with pytest.raises(NotAvailableError):
        cluster.reboot(is_forced=True)
    assert not cluster.rebooted


def test_loss_of_the_quorum_needs_force(cluster):
    cluster.keeps_quorum = False
    with pytest.raises(ConflictError):
        cluster.reboot()
    assert not cluster.rebooted
    assert cluster.reboot(is_forced=True) == ["b", "c", "a"]


def database(name, primary, *unreplicated):
    view = {"primary": primary, "epoch": 1, "members": [], "accepts_writes": True, "can_fail_over": True}
    names = {"id": f"shop/{name}", "project": "shop", "name": name, "runtime": "docker", "workload": "postgres"}
    numbers = dict.fromkeys(("revision", "replicas", "ready", "restarts", "updated_at_ms"), 1)
    rollout = {"state": "completed", "revision": 1, "started_at_ms": 0}
    rest = {"is_stopped": False, "is_job": False, "routes": [], "rollout": rollout}
    return names | numbers | rest | {"postgres": view | {"unreplicated": unreplicated}}


def test_unreplicated_data_of_a_primary_on_a_rebooted_host_is_warned_of(cluster):
    cluster.services = [database("db", "b", "slots"), database("safe", "b"), database("far", "d", "slots")]
    cluster.reboot()
    (warning,) = cluster.warnings
    assert warning.startswith("shop/db: ")
    assert warning.endswith("slots")
