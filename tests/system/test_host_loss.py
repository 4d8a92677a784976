"""A client that knows only the domain writes to the guestbook while a host loses power, and one reboots."""

import itertools
import shutil
import threading
import time
from types import SimpleNamespace

import pytest
import yaml

from tests.support.apps.neighbour import Neighbour
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.floating_ip import floating_ip
from tests.support.hosts.image_layers import EXAMPLE
from tests.support.hosts.name_server import managed_zone
from tests.support.hosts.total_loss import backed_up_to_s3, destroy_and_restore, wait_until_archived
from tests.support.knot import ZONE, needs_knot
from tests.support.lengths import first_only
from tests.support.s3_server import needs_s3
from tests.support.waiting import pause
from tests.system.guestbook import DB

pytestmark = [pytest.mark.steps, needs_knot]
DOMAIN = f"guestbook.{ZONE}"
PREDICTED_OUTAGE_S_MAX = 30
STREAK = 6
"""Consecutive writes that show that the site is back: two for each address that the client can know."""


class Visitor(threading.Thread):
    """Signs the guestbook. `attempts` has the start, end and status of each write."""

    def __init__(self, zone):
        super().__init__()
        self.zone, self.acknowledged, self.attempts = zone, [], []
        self.stopping = threading.Event()

    def run(self):
        while not self.stopping.wait(0.2):
            row, began = f"guest-{len(self.attempts)}", time.monotonic()
            status = self.zone.request(DOMAIN, f"/guests/{row}", "PUT", timeout_s=3).status
            if status == 201:
                self.acknowledged.append(row)
            self.attempts.append((began, time.monotonic(), status))

    def wait_served(self, since):
        """Return the time from `since` to the start of a streak of acknowledged writes."""

        def streak():
            attempts = [one for one in self.attempts if one[0] > since]
            runs = (list(run) for status, run in itertools.groupby(attempts, lambda one: one[2]) if status == 201)
            return next((run for run in runs if len(run) >= STREAK), None)

        return wait_for(streak, f"{DOMAIN} accepts writes")[0][1] - since

    def assert_stored(self, rows):
        page = wait_for(lambda: (one := self.zone.request(DOMAIN, "/")).status == 200 and one, "the page is served")
        lost = rows - set(page.json()["guests"])
        assert rows
        assert not lost, f"{len(lost)} of {len(rows)} acknowledged rows are lost"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True) as running:
        yield running


@pytest.fixture(scope="module")
def zone(cluster):
    with managed_zone(cluster) as managed:
        yield managed


@pytest.fixture(scope="module")
def floating(cluster):
    with floating_ip(cluster) as added:
        yield added


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def visitor(cluster, zone, neighbour):
    project = yaml.safe_load((EXAMPLE / "compose.yaml").read_text())
    project["services"]["web"]["x-orca"]["domain"] = DOMAIN
    project["services"]["db"]["x-orca"] = {"postgres": {"standbys": 2}}
    shutil.copytree(EXAMPLE, cluster.workstation.path("."), dirs_exist_ok=True)
    cluster.workstation.path("compose.yaml").write_text(yaml.safe_dump(project))
    cluster.orca("deploy", ".")
    running = Visitor(zone)
    running.start()
    yield running
    running.stopping.set()
    running.join()


def wait_for_primary(cluster):
    """Wait until both standbys stream, and return the primary's host name."""

    def primary():
        view = cluster.service(DB).get("postgres") or {"members": []}
        streaming = [one for one in view["members"] if one["is_synchronous"] and one["lag_bytes"] is not None]
        is_settled = len(streaming) == 2 and not view["problem"]
        return is_settled and next(one["node_name"] for one in view["members"] if one["node"] == view["primary"])

    return wait_for(primary, "two standbys stream")


def predicted_outage_s(cluster, host):
    """Wait until the report calls the loss safe: a host that has just returned may still be catching up."""

    def safe_loss():
        (loss,) = cluster.others(host)[0].orca("doctor", "--if-lost", host.name, "--json").json()["nodes"]
        return not any(one["stays_down"] or one["loses_data"] for one in loss["impacts"]) and loss

    loss = wait_for(safe_loss, f"the doctor predicts that everything survives {host.name}")
    assert loss["keeps_quorum"]
    assert loss["has_room"]
    assert any(one["topic"] == "address" and one["down_s"] for one in loss["impacts"]), loss
    return loss["down_s"]


def make_primary(cluster, host):
    if wait_for_primary(cluster) != host.name:
        cluster.orca("switchover", DB, "--to", host.name)
    assert wait_for_primary(cluster) == host.name


def survive_power_cut(cluster, zone, visitor, floating, host):
    """Assert that the site and its rows survive `host`, which has no power afterwards."""
    primary = wait_for_primary(cluster)
    zone.wait_for_hosts(DOMAIN, cluster.hosts)
    wait_for(lambda: host.address in zone.resolve(DOMAIN), "the client uses the host")
    wait_for(lambda: floating.request(DOMAIN, "/").status == 200, "the floating IP serves the site")
    visitor.wait_served(time.monotonic())
    predicted_s = predicted_outage_s(cluster, host)

    host.network.unplug()
    cut_at = time.monotonic()
    host.cut_power()
    outage_s = visitor.wait_served(cut_at)
    print(f"{host.name} (primary: {primary}): served after {outage_s:.1f} s, predicted {predicted_s} s")  # noqa: T201
    visitor.assert_stored(set(visitor.acknowledged))
    assert predicted_s <= PREDICTED_OUTAGE_S_MAX
    zone.wait_for_hosts(DOMAIN, cluster.live)
    wait_for(lambda: floating.request(DOMAIN, "/").status == 200, "the floating IP serves the site again")
    floating.assert_exclusive()


@pytest.mark.parametrize("round_number", first_only(range(3)))
def test_site_and_rows_survive_the_leader_primary_and_floating_ip(
    cluster, zone, visitor, floating, neighbour, round_number
):
    """One power cut takes all three, unless the floating IP is elsewhere. No command moves it or the leadership."""
    leader = cluster.leader()
    make_primary(cluster, leader)
    for host in dict.fromkeys((leader, floating.wait_for_holder())):
        survive_power_cut(cluster, zone, visitor, floating, host)
        neighbour.check()
        cluster.power_on(host)


def test_shutdown_hands_over_the_primary_the_leadership_and_the_address(cluster, zone, visitor, floating):
    host = cluster.leader()
    others = cluster.others(host)
    make_primary(cluster, host)
    zone.wait_for_hosts(DOMAIN, cluster.hosts)
    wait_for(lambda: host.address in zone.resolve(DOMAIN), "the client uses the host")

    with host.showing_shutdown():
        host.stop_daemon()
        view = others[0].get(f"/v1/services/{DB}")["service"]["postgres"]
        assert view["primary"] in {other.get("/v1/node")["facts"]["id"] for other in others}
        assert any(other.get("/v1/node")["is_leader"] for other in others)
        assert host.address not in zone.resolve(DOMAIN)
        assert not floating.is_on(host)
    (database,) = (replica for replica in cluster.replicas(DB) if replica.host is host)
    assert database.sql("select pg_is_in_recovery()") == ["t"]

    host.shut_down()
    visitor.wait_served(time.monotonic())
    visitor.assert_stored(set(visitor.acknowledged))
    cluster.power_on(host)


def test_restart_of_the_daemon_moves_no_database(cluster, visitor):
    primary = wait_for_primary(cluster)
    epoch = cluster.service(DB)["postgres"]["epoch"]
    host = next(host for host in cluster.hosts if host.name == primary)
    host.stop_daemon()
    cluster.heal()
    assert wait_for_primary(cluster) == primary
    assert cluster.service(DB)["postgres"]["epoch"] == epoch


def sql(cluster, statement):
    """Run a statement on the primary."""
    view = cluster.service(DB)["postgres"]
    primary = next(one["node_name"] for one in view["members"] if one["node"] == view["primary"])
    return next(replica for replica in cluster.replicas(DB) if replica.host.name == primary).sql(statement)


@pytest.fixture(scope="module")
def bucket(cluster, visitor, floating):
    """The URL of a repository that the primary's host writes to."""
    host = cluster.hosts[0]
    make_primary(cluster, host)
    with backed_up_to_s3(cluster, service=DB) as url:
        assert host.json("backup", "repository")["repository"]["node"] == host.name
        yield url


@pytest.fixture(scope="module")
def mistake(cluster, visitor, bucket):
    """A failover, and then a DELETE within `second`, of the rows `deleted`. `later` were written after it."""
    cluster.hosts[0].cut_power()
    visitor.wait_served(time.monotonic())
    deleted, second = set(visitor.acknowledged), int(time.time()) + 1
    pause(second + 0.1 - time.time())
    sql(cluster, "delete from guests")
    first_later = len(visitor.acknowledged) + 1
    visitor.wait_served(time.monotonic())
    later = set(visitor.acknowledged[first_later:])
    return SimpleNamespace(second=second, deleted=deleted, later=later, until_ms=time.time() * 1000)


@needs_s3
def test_wal_reaches_s3_without_a_gap_after_the_host_of_the_primary_and_the_runner_is_lost(cluster, mistake):
    assert len(wait_until_archived(cluster, mistake.until_ms)) == 1


@needs_s3
def test_one_restore_brings_back_the_site_and_its_rows_after_all_hosts_are_destroyed(
    cluster, zone, visitor, floating, bucket, mistake
):
    marker = f"guestbook._orca.{ZONE}"
    owner = zone.knot.values(marker, "TXT")
    destroy_and_restore(cluster, bucket)
    wait_for(lambda: zone.knot.values(marker, "TXT") - owner, "the restored cluster owns the records")
    zone.wait_for_hosts(DOMAIN, cluster.hosts)
    visitor.wait_served(time.monotonic())
    visitor.assert_stored(mistake.later)
    assert mistake.deleted.isdisjoint(sql(cluster, "select name from guests"))
    wait_for(lambda: floating.request(DOMAIN, "/").status == 200, "the floating IP serves the site")


@needs_s3
def test_restored_cluster_returns_to_the_second_before_the_delete(cluster, visitor, mistake):
    cluster.orca("restore", "guestbook", "--at", str(mistake.second), "--yes")
    visitor.wait_served(time.monotonic())
    visitor.assert_stored(mistake.deleted)
    assert mistake.later.isdisjoint(sql(cluster, "select name from guests"))
