"""`orca upgrade` changes nothing while a node that is too old runs, and starts such nodes once all are stopped."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from orca.cli.servers import rolling_upgrade
from orca.cli.servers.remote import daemon, trial
from orca.errors import ConflictError, NotAvailableError
from orca.version import VERSION

RELEASE = SimpleNamespace(name=f"{VERSION}-abc")
STOPPED = daemon.NodeState(has_data=True, has_unit=True, version="0.6.0")
RUNNING = replace(STOPPED, is_running=True, cluster="c-1", unit="orca.service")
UPGRADED = replace(RUNNING, version=VERSION, release=RELEASE.name)
QUORUM = {
    "observation": {"observer": "a", "at_ms": 0, "state_revision": 1},
    "leader": "a",
    "has_quorum": True,
    "members": [],
    **dict.fromkeys(("term", "epoch", "commit_index", "applied_index", "wanted", "voters_alive"), 1),
}


class Host:
    """Stands for a `Connection`. `steps` has every call that is not a read."""

    survey = SimpleNamespace(python="python3")

    def __init__(self, label, state):
        self.label, self.state = label, replace(state, name=label)
        self.steps = []

    def call(self, function, *_arguments):
        if function is daemon.node_state:
            return self.state
        if function is daemon.call_api:
            return QUORUM
        self.steps.append(function)
        if function is trial.restart_into:
            self.state = replace(UPGRADED, name=self.label)
        return None


@pytest.fixture(autouse=True)
def prepared_hosts(monkeypatch):
    def deliver(_console, hosts, _release):
        for host in hosts:
            host.steps.append(deliver)

    monkeypatch.setattr(rolling_upgrade, "deliver_release", deliver)
    monkeypatch.setattr(rolling_upgrade, "check_platform", lambda *_: None)
    monkeypatch.setattr(rolling_upgrade, "_missing_packages", lambda *_: {})


def upgrade(hosts):
    console = SimpleNamespace(note=lambda *_: None)
    return rolling_upgrade.upgrade_cluster(console, hosts, RELEASE, 0, is_confirmed=True)


@pytest.mark.parametrize(
    ("first", "second", "error", "hint"),
    [
        (replace(RUNNING, version="0.7.0"), RUNNING, ConflictError, "systemctl stop orca"),
        (STOPPED, RUNNING, ConflictError, "systemctl stop orca"),
        (replace(STOPPED, version="", is_stranded=True), RUNNING, ConflictError, "systemctl stop orca"),
        (replace(STOPPED, version="0.7.0"), RUNNING, ConflictError, "systemctl stop orca"),
        (STOPPED, replace(STOPPED, version="9.0.0"), ConflictError, "install Orca 9.0.0"),
        (replace(STOPPED, version="0.7.0"), replace(STOPPED, version="0.7.0"), NotAvailableError, "bring every node"),
    ],
    ids=["old", "half stopped", "stranded", "half upgraded", "downgrade", "can upgrade on trial"],
)
def test_refused_upgrade_changes_no_host(first, second, error, hint):
    hosts = [Host("a", first), Host("b", second)]
    with pytest.raises(error) as caught:
        upgrade(hosts)
    assert hint in caught.value.hint
    assert [host.steps for host in hosts] == [[], []]


@pytest.mark.parametrize(
    ("first", "started"),
    [(STOPPED, ["a", "b"]), (replace(STOPPED, version="0.7.0"), ["a", "b"]), (UPGRADED, ["b"])],
    ids=["all old", "half upgraded", "interrupted"],
)
def test_stopped_cluster_starts_with_this_release(first, started):
    hosts = [Host("a", first), Host("b", STOPPED)]
    assert upgrade(hosts) == started
    assert [host.state.release for host in hosts] == [RELEASE.name, RELEASE.name]
