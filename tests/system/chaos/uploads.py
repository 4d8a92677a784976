"""WordPress and MariaDB with `failover`. A write is an upload, which adds rows and a file that is never synced."""

from tests.support.apps.failover import digests_of_one_snapshot, failover_view, protected_owner, set_failover
from tests.support.apps.images import push_app_image
from tests.support.apps.sites import Blog
from tests.system.chaos.workload import PRESS


class Uploads:
    """No fault excuses the loss of an acknowledged upload, not even a restored disk."""

    def __init__(self, cluster, history):
        self._cluster, self._history = cluster, history
        self._site = Blog(cluster, cluster.hosts[0], PRESS)
        self._is_started = False

    @property
    def count(self):
        return len(self._site.visitors.acknowledged)

    def deploy(self):
        site = self._site
        push_app_image(self._cluster.registry, "mariadb:10")
        site.edit(".env", "DOMAIN=.*", f"DOMAIN={site.domain}")
        set_failover(site)
        site.install()
        for host in self._cluster.hosts:
            for image in ("mariadb:10", "wordpress:6.1"):
                host.docker("pull", image)

    def start_visitors(self):
        self._site.visitors.start()
        self._is_started = True

    def stop_visitors(self):
        if self._is_started:
            self._site.visitors.stop()

    def protected_owner(self):
        return protected_owner(self._site)

    def owner_seen_by(self, observer):
        name = failover_view(self._site, observer)["owner_name"]
        return next(host for host in self._cluster.hosts if host.name == name)

    def is_accepted_through(self, hosts):
        return all(map(self._site.visitors.write_once, hosts))

    def digests(self):
        return digests_of_one_snapshot(self._site)

    def check(self):
        expected = set(self._site.visitors.acknowledged)
        if lost := sorted(expected - self._site.stored()):
            self._history.violate(f"lost data: {PRESS} lacks {len(lost)} of {len(expected)} uploads: {lost[:20]}")
        self._site.check_integrity()
