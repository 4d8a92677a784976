"""Back a cluster up to S3, destroy all its hosts, and restore it onto blank ones."""

import contextlib

from orca.model.backups.drill import TAKE_OVER
from tests.support.hosts.cluster import wait_for
from tests.support.s3_server import CREDENTIALS, running_s3
from tests.support.waiting import until

LOSS_S_MAX = 120


@contextlib.contextmanager
def backed_up_to_s3(cluster, service):
    """Yield the URL of a repository with one verified backup. `service` is a running Postgres."""
    first, hosts = cluster.live[0], cluster.live
    with running_s3(cluster.client) as url:
        cluster.create_recovery_key()
        first.env = first.env | CREDENTIALS  # `orca up --restore` needs them too
        terminal = first.terminal
        terminal.env = terminal.env | CREDENTIALS
        starts = cluster.container_starts()
        terminal.orca("backup", "repository", url, "--every", "0", "--verify-every", "0").good()
        parts = hosts[-1].json("backup", "now")["made"]["parts"]
        assert [one["method"] for one in parts].count("postgres") == 1, parts
        (trial,) = first.json("backup", "verify", service)["verifications"]
        assert trial["is_healthy"], trial
        assert trial["note"].startswith("Postgres passed pg_amcheck; replayed WAL up to "), trial
        assert cluster.container_starts() == starts
        assert not [host.name for host in hosts if CREDENTIALS["AWS_SECRET_ACCESS_KEY"] in host.log]
        yield url


def wait_until_archived(cluster, at_ms):
    """Return the periods that can be restored, once they include `at_ms`."""

    def periods():
        found = cluster.live[0].get("/v1/backups/repository/backups").get("periods", ())
        return any(period["from_ms"] <= at_ms <= period["until_ms"] for period in found) and found

    return until(periods, "the WAL is in the repository", LOSS_S_MAX)


def destroy_and_restore(cluster, url):
    """Return once new hosts have the images and volumes."""
    hosts = cluster.hosts
    for host in cluster.live:
        host.cut_power()
    cluster.provision(hosts)
    cluster.form("--restore", url, "--restore-nodes", str(len(hosts)), TAKE_OVER)  # or it waits for more WAL

    def is_restored():
        return hosts[0].ask("/v1/backups/repository")["repository"]["restore"] is None

    wait_for(is_restored, "the images and volumes are restored")
