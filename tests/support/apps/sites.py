"""The reference apps on a cluster, as their operators and visitors use them."""

import contextlib
import json
import re
import shutil
import xmlrpc.client
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode, urlsplit

from tests.support.apps.images import IMAGES, push_app_image
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.writer import Writer
from tests.support.http_client import RESPONSE_TIMEOUT_S, request

PASSWORD_MARK = "canary"
"""Every password in the projects' `.env` files starts with this."""


def for_each(sites, step):
    """Run a step on all sites at once, since it mostly waits."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(step, sites))


@contextlib.contextmanager
def visited(sites):
    """Write to the sites during the block. Then assert that they take writes, have lost none, and are intact."""
    with contextlib.ExitStack() as visitors:
        for site in sites:
            visitors.enter_context(site.visitors)
        for_each(sites, lambda site: site.visitors.wait_for_writes())
        yield
        for_each(sites, lambda site: site.visitors.wait_for_writes())
    for_each(sites, lambda site: site.check_stored())
    for_each(sites, lambda site: site.check_integrity())


class Traffic(Writer):
    """Calls `send` through every ingress, and records what was acknowledged."""

    def __init__(self, site, send, per_s):
        super().__init__(site.cluster, site.domain, None, site.cluster.hosts, writes_per_s=per_s)
        self._send = send


class Site:
    """One project, checked out on `host`. A subclass knows how to write to its app, read it back and change it."""

    name = ""
    port = 80
    timeout_s = RESPONSE_TIMEOUT_S

    def __init__(self, cluster, host=None, name=""):
        """`host` is by default the operator's machine. `name` replaces the project's usual one."""
        host = host or cluster.operator
        source, self.name = Path(__file__).with_name(self.name), name or self.name
        self.cluster, self.host, self.domain = cluster, host, f"{self.name}.test"
        self.visitors = Traffic(self, self.write, per_s=0.5)
        shutil.copytree(source, host.path(self.name))

    def shell(self, script):
        """Run commands in the project's directory, and assert that they print no password."""
        done = self.host.run("sh", "-ec", f"cd {self.name}; {script}")
        assert PASSWORD_MARK not in done.out + done.err, done
        return done

    def edit(self, file, pattern, replacement):
        path = self.host.path(f"{self.name}/{file}")
        text, count = re.subn(pattern, replacement, path.read_text())
        assert count == 1, f"{pattern!r} occurs {count} times in {file}"
        path.write_text(text)

    def request(self, path, body=None, content_type="application/json", *, through=None, domain=None):
        url = f"http://{(through or self.cluster.live[0]).address}:{self.port}{path}"
        headers = {"host": domain or self.domain, "content-type": content_type}
        method = "GET" if body is None else "POST"
        return request(self.cluster.client, method, url, body=body, headers=headers, timeout_s=self.timeout_s)

    def install(self):
        self.shell("orca deploy").good()

    def replicas(self, service):
        return self.cluster.ready_replicas(f"{self.name}/{service}")

    def execute(self, service, script):
        """Run a Bash script that must succeed in a replica of `service`, and return its output."""
        replica = self.replicas(service)[0]
        return replica.host.run("docker", "exec", replica.container["Id"], "bash", "-ec", script).good().out

    def check(self, release):
        """Assert that all of the app runs `release`, takes writes, and has every acknowledged one."""
        assert self.releases() == {release}
        self.visitors.wait_for_writes()
        self.check_stored()

    def lost_writes(self):
        acknowledged = set(self.visitors.acknowledged)
        assert acknowledged
        return acknowledged - self.stored()

    def check_stored(self):
        lost = self.lost_writes()
        assert not lost, f"{self.name} has lost acknowledged writes: {sorted(lost)}"


class Blog(Site):
    """WordPress. A write is an upload through XML-RPC, which adds a file and rows. A release is an image tag."""

    name = "blog"
    LOGIN = ("editor", "a long test phrase")
    CLIENT = """sh -c 'MYSQL_PWD=$MARIADB_PASSWORD exec "$0" -h db -u wordpress wordpress "$@"'"""
    DUMP = f"orca run blog/db -- {CLIENT} mariadb-dump"
    ERASE = f"orca run blog/db -- {CLIENT} mariadb -e 'delete from wp_posts'"
    RELOAD = f"orca run -i blog/db -- {CLIENT} mariadb"

    def install(self):
        self.prepare(1)
        super().install()
        wait_for(lambda: self.request("/wp-admin/install.php").status == 200, "MariaDB has created its database")
        user, password = self.LOGIN
        form = {"weblog_title": "Blog", "user_name": user, "admin_email": "editor@example.com"}
        form |= {"admin_password": password, "admin_password2": password}
        page = self.request("/wp-admin/install.php?step=2", urlencode(form), "application/x-www-form-urlencoded")
        assert "Success!" in page.text, page

    def prepare(self, release, *, is_broken=False):
        settings = {"Env": [*IMAGES["wordpress:6"]["Env"], f"IMAGE_BUILD={release}"]}
        if is_broken:
            settings["Cmd"] = ["apache2", "-DFOREGROUND", "-c", "NoSuchDirective on"]
        push_app_image(self.cluster.registry, "wordpress:6", f"wordpress:6.{release}", **settings)
        self.edit(".env", "VERSION=.*", f"VERSION=6.{release}")

    def releases(self):
        return {int(replica.env["IMAGE_BUILD"]) for replica in self.replicas("wordpress")}

    def _call(self, method, argument, through=None):
        body = xmlrpc.client.dumps((1, *self.LOGIN, argument), method)
        return self.request("/xmlrpc.php", body, "text/xml", through=through)

    def write(self, host, row, content=""):
        file = {"name": f"{row}.txt", "type": "text/plain", "bits": (content or row).encode()}
        response = self._call("wp.uploadFile", file, host)
        # If MariaDB rejects the row, as it does without room in /tmp, WordPress responds with an empty ID.
        has_id = re.search(r"<name>attachment_id</name><value><string>[1-9]", response.text) is not None
        return response, response.status == 200 and has_id

    def stored(self):
        ((uploads,), _) = xmlrpc.client.loads(self._call("wp.getMediaLibrary", {"number": 100_000}).text)
        return {self.request(urlsplit(upload["link"]).path).text for upload in uploads}

    def check_integrity(self):
        report = self.execute("db", "MYSQL_PWD=$MARIADB_PASSWORD mariadb-check -u wordpress --extended wordpress")
        assert {line.split()[-1] for line in report.splitlines()} == {"OK"}, report


class Docs(Site):
    """Django. A write is an upload that the worker then reads. A release is new source with a migration."""

    name = "docs"
    CLIENT = """sh -c 'PGPASSWORD=$POSTGRES_PASSWORD exec "$0" -h db -U docs -d docs "$@"'"""
    DUMP = f"orca run docs/db -- {CLIENT} pg_dump -Fc"
    ERASE = f"orca run docs/db -- {CLIENT} psql -c 'delete from files_document'"
    RELOAD = f"orca run -i docs/db -- {CLIENT} pg_restore --clean --single-transaction"
    MIGRATION = """from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [("files", "{previous}")]
    operations = [migrations.RunSQL("alter table {table} add column added_in_{release} text")]
"""

    def __init__(self, cluster, host=None):
        super().__init__(cluster, host)
        self.api_clients = Traffic(self, self._read_api, per_s=1)

    def prepare(self, release, *, is_broken=False):
        self.edit("config/settings.py", r"RELEASE = \d+", f"RELEASE = {release}")
        directory = self.host.path("docs/files/migrations")
        (previous,) = directory.glob(f"{release - 1:04}_*")
        table = "no_such_table" if is_broken else "files_document"
        migration = self.MIGRATION.format(previous=previous.stem, table=table, release=release)
        (directory / f"{release:04}_column.py").write_text(migration)

    def releases(self):
        replicas = [replica for service in ("web", "api", "worker") for replica in self.replicas(service)]
        command = ("sed", "-n", "s/^RELEASE = //p", "config/settings.py")
        return {int(replica.host.docker("exec", replica.container["Id"], *command)) for replica in replicas}

    def write(self, host, row):
        response = self.request(f"/documents/{row}", row, "text/plain", through=host)
        return response, response.status == 201

    def _read_api(self, host, _row):
        response = self.request("/", through=host, domain=f"api.{self.domain}")
        return response, response.status == 200

    def stored(self):
        """A file that was not synced can come back empty, so compare its content."""
        listed = self.request("/documents").json()
        files = self.execute("web", "cd media; grep -r ''").split()
        return {name for name in listed if f"{name}:{name}" in files}

    def check_integrity(self):
        """Redis must be idle, or its file may end in the middle of a command."""
        assert "COPY public.files_document" in self.execute("db", "pg_dump -U docs docs")
        report = self.execute("redis", "exec -a redis-check-aof redis-server /data/appendonlydir/*.manifest")
        assert "All AOF files and manifest are valid" in report, report

    def check(self, release):
        super().check(release)
        row = self.visitors.acknowledged[-1]
        wait_for(lambda: self.request("/documents").json()[row] == len(row), "the worker has read the last upload")


class Comments(Site):
    """Isso. A write is a comment. A release is a change to its configuration file."""

    name = "comments"
    DUMP = "orca run comments/isso -- sqlite3 /db/comments.db '.dump --data-only comments'"
    ERASE = "orca run comments/isso -- sqlite3 /db/comments.db 'update comments set text = 0'"
    RELOAD = "sed 's/^INSERT/REPLACE/' | orca run -i comments/isso -- sqlite3 -bail /db/comments.db"

    def install(self):
        self.prepare(1)
        super().install()

    def prepare(self, release, *, is_broken=False):
        self.edit("isso.cfg", "max-age = .*", f"max-age = {release}m")
        directory = "/no/such/directory" if is_broken else "/db"
        self.edit("isso.cfg", "dbpath = .*", f"dbpath = {directory}/comments.db")

    def releases(self):
        self.replicas("isso")
        response, _ = self.write(self.cluster.live[0], "which release is this?")
        assert "set-cookie" in response.headers, response
        return {int(re.search(r"Max-Age=(\d+)", response.headers["set-cookie"])[1]) // 60}

    def write(self, host, row):
        response = self.request("/new?uri=/post", json.dumps({"text": row, "title": "Post"}), through=host)
        return response, response.status == 201

    def stored(self):
        return {comment["text"] for comment in self.request("/?uri=/post&plain=1").json()["replies"]}

    def check_integrity(self):
        assert self.execute("isso", "sqlite3 -cmd '.timeout 10000' /db/comments.db 'pragma integrity_check'") == "ok\n"
