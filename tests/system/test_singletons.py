"""A singleton never runs in two places, whatever happens to its host, daemon or engine.

Every replica appends its fencing token and the time to a file on its host, many times a second, and ignores SIGTERM.
The hosts share a kernel, and so a clock.
"""

import signal
from itertools import pairwise

import pytest

from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker
from tests.support.images import WEB_IMAGE
from tests.support.service_files import worker
from tests.support.waiting import until

pytestmark = pytest.mark.steps
REPLACED_S = 90.0
"""Three times a lease, its drift and the start of a container on a busy machine."""
SERVICE = """[[service]]
name = "{name}"
image = "{image}"
pull = "never"
command = ["sh", "-c", '''
trap "" TERM
[ "$(cat /run/fence)" = "$ORCA_FENCE" ] || exit 3
while :; do read -r up idle < /proc/uptime; echo "$ORCA_FENCE $up" >> /log/runs; sleep 0.05; done
''']
networks = []
stop_timeout = "12s"
singleton = {{ lease = "{lease}" }}
mounts = [{{ kind = "bind", source = "/srv/log/{name}", target = "/log", shared = true }}]
env = {{ VERSION = "{version}" }}
files = {{ "/run/fence" = {{ fence = true }} }}
"""


class Singleton:
    def __init__(self, cluster, name, lease):
        self.cluster, self.name, self.lease = cluster, name, lease
        self.id = f"default/{name}"
        for host in cluster.hosts:
            host.path(f"/srv/log/{name}").mkdir(parents=True)
        self.deploy("first")
        until(self.runs, "it writes")

    def deploy(self, version):
        self.cluster.live[0].deploy(SERVICE.format(name=self.name, lease=self.lease, image=WEB_IMAGE, version=version))

    def runs(self):
        """Return when each fencing token was first and last written, in the order of the tokens."""
        logs = [host.path(f"/srv/log/{self.name}/runs") for host in self.cluster.hosts]
        found = {}
        for line in (line for log in logs if log.exists() for line in log.read_text().split("\n")[:-1]):
            token, at_s = int(line.split()[0]), float(line.split()[1])
            first, last = found.get(token, (at_s, at_s))
            found[token] = (min(first, at_s), max(last, at_s))
        return dict(sorted(found.items()))

    def last_write_s(self):
        return list(self.runs().values())[-1][1]

    def assert_no_overlap(self):
        for (token, (_, end)), (later, (begin, _)) in pairwise(self.runs().items()):
            assert end < begin, f"token {later} began at {begin}, but {token} ended at {end}"

    def holder(self):
        def only_host():
            running = [host for host in self.cluster.live if host.container_ids(self.id)]
            return len(running) == 1 and running[0]

        return until(only_host, "exactly one host runs it", REPLACED_S)

    def wait_for_successor(self, runs_before):
        until(lambda: len(self.runs()) > runs_before, "another replica writes", REPLACED_S)
        self.assert_no_overlap()


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3) as running:
        yield running


@pytest.fixture(scope="module")
def deployed(cluster):
    return Singleton(cluster, "one", "15s")


@pytest.fixture
def singleton(cluster, deployed):
    yield deployed
    deployed.assert_no_overlap()
    cluster.heal()
    deployed.holder()
    deployed.assert_no_overlap()


def test_partitioned_host_stops_its_singleton_and_opted_in_services_and_nothing_else(singleton):
    before, cut = len(singleton.runs()), singleton.holder()
    policies = {"stops": 'keep = true, stop_after = "6s"', "stays": "keep = true"}
    settings = 'networks = []\nplacement.node = "{}"\ndisconnect = {{ {} }}'
    cut.deploy(
        "".join(worker(name, "sleep 9999", more=settings.format(cut.name, one)) for name, one in policies.items())
    )
    cut.network.unplug()
    singleton.wait_for_successor(before)
    assert not cut.container_ids(singleton.id)
    assert singleton.holder() is not cut
    until(lambda: not cut.container_ids("default/stops"), "the service with stop_after stops", REPLACED_S)
    assert len(cut.container_ids("default/stays")) == 1
    cut.network.plug()
    until(lambda: cut.container_ids("default/stops"), "it runs again after the host has reconnected", REPLACED_S)
    cut.orca("rm", "-y", *policies).good()


def test_singleton_is_killed_even_if_the_engine_also_hangs(singleton):
    before, cut = len(singleton.runs()), singleton.holder()
    cut.freeze_engine()
    cut.network.unplug()
    singleton.wait_for_successor(before)


def test_singleton_of_a_killed_daemon_stops_when_its_lease_expires(singleton):
    before, killed = len(singleton.runs()), singleton.holder()
    killed.kill()
    singleton.wait_for_successor(before)
    assert not killed.container_ids(singleton.id)


def test_singleton_of_a_hung_daemon_stops_when_its_lease_expires(singleton):
    before, hung = len(singleton.runs()), singleton.holder()
    hung.send(signal.SIGSTOP)
    try:
        singleton.wait_for_successor(before)
    finally:
        hung.send(signal.SIGCONT)


@pytest.mark.usefixtures("singleton")
def test_daemon_that_restarts_in_time_keeps_the_singleton_and_fencing_token(cluster):
    patient = Singleton(cluster, "two", "2m")
    host = patient.holder()
    tokens, containers = list(patient.runs()), host.container_ids(patient.id)
    host.kill()
    host.spawn("up")
    until(lambda: "two.1 was already running and has been adopted" in host.log, "it is adopted")
    adopted_s = patient.last_write_s()
    until(lambda: patient.last_write_s() > adopted_s + 5, "it keeps writing", REPLACED_S)
    assert host.container_ids(patient.id) == containers
    assert list(patient.runs()) == tokens
    cluster.wait_for_members()
    cluster.orca("rm", "-y", "two")


def test_new_version_and_a_drain_hand_the_lease_over(cluster, singleton):
    before = len(singleton.runs())
    singleton.deploy("second")
    singleton.wait_for_successor(before)
    drained = singleton.holder()
    cluster.orca("drain", drained.name, "--timeout", "60s")
    singleton.wait_for_successor(before + 1)
    assert singleton.holder() is not drained
    cluster.orca("undrain", drained.name)


def test_singleton_keeps_running_when_the_leader_dies(cluster, singleton):
    leader, holder, before = cluster.leader(), singleton.holder(), len(singleton.runs())
    leader.kill()
    if holder is leader:
        singleton.wait_for_successor(before)
    else:
        killed_s = singleton.last_write_s()
        until(lambda: singleton.last_write_s() > killed_s + 20, "it outlives the lease that it had", REPLACED_S)
        assert len(singleton.runs()) == before
