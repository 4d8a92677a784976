"""WordPress and MariaDB with `failover`. A write is an upload, which adds rows and a file that is never synced."""

import shutil
import time
from typing import NamedTuple

from tests.support.apps.failover import digests_of_one_snapshot, failover_view, protected_owner, set_failover
from tests.support.apps.images import push_app_image
from tests.support.apps.sites import PASSWORD_MARK, Blog, Traffic
from tests.system.chaos.lineage import Lineage, Upload
from tests.system.chaos.workload import PRESS

SECRET = "db"


class PressRelease(NamedTuple):
    """What the operator's files say. With `has_secret`, the password is the cluster's secret instead of a variable."""

    web: str = "wordpress"
    build: int = 1
    password: str = f"{PASSWORD_MARK}4Wq8blog"
    has_secret: bool = False


class Uploads:
    """No fault excuses the loss of an acknowledged upload, not even a restored disk. Only a restore does."""

    def __init__(self, cluster, history):
        self.release = PressRelease()
        self.lineage = Lineage(history)
        self.acknowledged = []
        self._cluster = cluster
        self.site = Blog(cluster, name=PRESS)
        self.site.visitors = Traffic(self.site, self.write, per_s=0.5)
        self._is_started = False

    @property
    def count(self):
        return len(self.acknowledged)

    def deploy(self):
        site = self.site
        push_app_image(self._cluster.registry, "mariadb:10")
        site.edit(".env", "DOMAIN=.*", f"DOMAIN={site.domain}")
        set_failover(site)
        site.install()
        for host in self._cluster.hosts:
            for image in ("mariadb:10", "wordpress:6.1"):
                host.docker("pull", image)

    def check_out(self, host, release=None):
        """Write the files of `release`, by default the present one, on `host.terminal`.

        Return the arguments that deploy them. Each checkout is fresh, so a changed `.env` must be named.
        """
        release, directory = release or self.release, f"checkout/{PRESS}"
        shutil.rmtree(host.terminal.path(directory), ignore_errors=True)
        files = Blog(self._cluster, host.terminal, directory)
        set_failover(files)
        files.prepare(release.build)
        files.edit(".env", "DOMAIN=.*", f"DOMAIN={self.site.domain}")
        files.edit(".env", "DB_PASSWORD=.*", f"DB_PASSWORD={release.password}")
        files.edit("compose.yaml", "services:\n  wordpress:", f"services:\n  {release.web}:")
        for variable in ("WORDPRESS_DB_PASSWORD", "MARIADB_PASSWORD") if release.has_secret else ():
            files.edit("compose.yaml", f"{variable}: .*", f"{variable}: $${{secrets.{SECRET}}}")
        return f"{directory}/compose.yaml", "--env-file", f"{directory}/.env"

    def start_visitors(self):
        self.site.visitors.start()
        self._is_started = True

    def stop_visitors(self):
        if self._is_started:
            self.site.visitors.stop()

    def protected_owner(self):
        return protected_owner(self.site)

    def owner_seen_by(self, observer):
        name = failover_view(self.site, observer)["owner_name"]
        return next(host for host in self._cluster.hosts if host.name == name)

    def is_accepted_through(self, hosts):
        return all(map(self.site.visitors.write_once, hosts))

    def digests(self):
        return digests_of_one_snapshot(self.site)

    def read(self):
        """Return the uploads that have been acknowledged, and then the names of those that the site has."""
        acknowledged = list(self.acknowledged)
        return acknowledged, self.site.stored()

    def check(self):
        self.lineage.check(*self.read())
        self.site.check_integrity()

    def write(self, host, row):
        sent_at = time.time()
        response, is_acknowledged = self.site.write(host, row)
        if is_acknowledged:
            self.acknowledged.append(Upload(row, sent_at, time.time()))
        return response, is_acknowledged
