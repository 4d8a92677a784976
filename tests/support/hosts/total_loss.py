"""Back a cluster up to S3, destroy all its hosts, and restore it onto blank ones."""

from tests.support.hosts.cluster import wait_for
from tests.support.s3_server import CREDENTIALS, running_s3


def back_up_destroy_and_restore(cluster, service):
    """Return once new hosts have the images and volumes. `service` is a running Postgres."""
    first, hosts = cluster.live[0], cluster.live
    with running_s3(cluster.client) as url:
        cluster.create_recovery_key()
        first.env = first.env | CREDENTIALS
        cluster.orca("backup", "repository", url, "--every", "0", "--verify-every", "0")
        parts = hosts[-1].json("backup", "now")["made"]["parts"]
        assert [one["method"] for one in parts].count("postgres") == 1, parts
        (trial,) = first.json("backup", "verify", service)["verifications"]
        assert (trial["is_healthy"], trial["note"]) == (True, "Postgres passed pg_amcheck"), trial
        assert not [host.name for host in hosts if CREDENTIALS["AWS_SECRET_ACCESS_KEY"] in host.log]

        for host in hosts:
            host.cut_power()
        cluster.provision(hosts)
        cluster.form("--restore", url, "--restore-nodes", str(len(hosts)))

        def is_restored():
            return first.ask("/v1/backups/repository")["repository"]["restore"] is None

        wait_for(is_restored, "the images and volumes are restored")
