"""The manual's recipes, typed on a workstation as the pages have them, against one server that keeps history."""

import os
import subprocess

import pytest

from orca.messages.times import exact_time
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import WAIT_S
from tests.unit.docs.pages import DOCS, blocks

pytestmark = pytest.mark.steps

COMPOSE = """
x-orca: { history: true }
services:
  web:
    image: postgres:15  # for its client
    entrypoint: [sleep, infinity]
    tmpfs: /var/lib/postgresql/data
    environment:
      DATABASE_URL: postgres://app:${DB_PASSWORD}@db/app
    volumes: [uploads:/uploads]
    depends_on:
      db: { condition: service_healthy }
  db:
    image: postgres:15
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes: [pgdata:/var/lib/postgresql/data]
    healthcheck: { test: pg_isready -h 127.0.0.1 -U app, interval: 1s, retries: 60 }
volumes: { uploads: {}, pgdata: {} }
"""
OLD_PASSWORD, NEW_PASSWORD = "first-password", "second-password"
PERIOD_MS = 10_000
REJECTED = "password authentication failed"
ORDERS = "SELECT string_agg(item, ' ' ORDER BY id) FROM orders"


class Shop:
    """The project of the recipes."""

    def __init__(self, laptop):
        self.laptop = laptop
        laptop.path("shop").mkdir()
        laptop.path("shop/compose.yaml").write_text(COMPOSE)
        self.set_password(OLD_PASSWORD)

    def set_password(self, password):
        self.laptop.path("shop/.env").write_text(f"DB_PASSWORD={password}\n")

    def type(self, script):
        return self.laptop.run("sh", "-ec", f"cd shop\n{script}")

    def in_web(self, script, *arguments):
        return self.laptop.orca("exec", "shop/web", "--", "sh", "-ec", script, "sh", *arguments)

    def query(self, statement):
        """Run a statement as the app would: over the network, with the password that it was given."""
        return self.in_web('psql "$DATABASE_URL" -Atc "$1"', statement)

    def now_ms(self):
        return int(self.in_web("date +%s%3N").good().out)

    def next_snapshot(self):
        """Return a time for which the history keeps everything that was written so far."""
        began_ms = self.now_ms()
        self.in_web("date > /uploads/changed").good()

        def later_ones():
            snapshots = self.laptop.json("restore", "shop", "--list")["snapshots"]
            return [snapshot["at_ms"] for snapshot in snapshots if snapshot["at_ms"] > began_ms]

        # Only the last snapshot of each period stays.
        taken_ms = wait_for(later_ones, "the history has a new snapshot")[0]
        end_ms = (taken_ms // PERIOD_MS + 1) * PERIOD_MS
        wait_for(lambda: self.now_ms() > end_ms, "the snapshot's period is over")
        return exact_time(end_ms)


def steps_of(page):
    return blocks((DOCS / page).read_text(), "sh")


@pytest.fixture(scope="module")
def shop():
    with running_cluster([current_docker()], has_registry=True) as cluster:
        project = Shop(cluster.operator)
        project.type("orca deploy").good()
        yield project


def test_deleted_file_returns_with_its_owner_and_newer_files_stay(shop):
    shop.in_web("echo picture > /uploads/logo.png; chown 33:33 /uploads/logo.png; chmod 640 /uploads/logo.png").good()
    shop.next_snapshot()
    shop.in_web("rm /uploads/logo.png; echo newer > /uploads/other.png").good()
    shop.next_snapshot()

    save, unpack, *_ = steps_of("undelete.md")
    shop.type(save + unpack).good()

    found = shop.in_web("stat -c '%u:%g %a' /uploads/logo.png; cat /uploads/logo.png /uploads/other.png").good()
    assert found.out.splitlines() == ["33:33 640", "picture", "newer"]


def test_dropped_table_and_deleted_rows_return_and_newer_rows_stay(shop):
    shop.query("CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, item text)").good()
    shop.query("INSERT INTO orders (item) VALUES ('tea'), ('cake')").good()
    before_mistake = shop.next_snapshot()
    shop.query("DROP TABLE orders").good()

    _, _, preview, load_table, load_rows, delete_preview = steps_of("undelete.md")
    shop.type(preview.replace("--data-at 2h", f"--data-at {before_mistake}")).good()
    shop.type(load_table).good()
    assert shop.query(ORDERS).good().out.strip() == "tea cake"
    assert shop.type(load_table).code != 0, "a table that exists is not loaded again"

    shop.query("DELETE FROM orders WHERE id = 1; INSERT INTO orders (item) VALUES ('milk')").good()
    shop.type(load_rows).good()
    shop.query("INSERT INTO orders (item) VALUES ('jam')").good()
    shop.type(f"{delete_preview.strip()} --yes").good()  # there is no terminal to confirm at
    assert shop.query(ORDERS).good().out.strip() == "tea cake milk jam"


def enter_password(shop, script, password):
    """Type `script` at a terminal, and respond to both of its prompts."""
    command = shop.laptop.inside("timeout", "--foreground", str(WAIT_S), "sh", "-ec", script)
    keyboard, terminal = os.openpty()
    streams, screen = dict.fromkeys(("stdin", "stdout", "stderr"), terminal), b""
    with os.fdopen(keyboard, "r+b", buffering=0) as user, subprocess.Popen(command, **streams) as process:
        os.close(terminal)
        for prompt in (b"new password", b"again"):
            while prompt not in screen:
                screen += user.read(4096)
            user.write(password.encode() + b"\r")
    assert process.returncode == 0, screen


def test_changed_password_works_and_each_restore_has_the_documented_result(shop):
    before_change = shop.next_snapshot()
    plan, change, deploy = steps_of("database-password.md")
    shop.set_password(NEW_PASSWORD)
    planned = shop.type(plan)
    assert "DATABASE_URL" in planned.out, planned

    enter_password(shop, change, NEW_PASSWORD)
    assert REJECTED in shop.query(ORDERS).err
    shop.type(deploy).good()
    shop.query(ORDERS).good()

    shop.type("orca restore shop --before-deploy --yes").good()
    assert REJECTED in shop.query(ORDERS).err
    shop.type("orca restore shop --undo --yes").good()
    shop.query(ORDERS).good()

    shop.type(f"orca restore shop --at {before_change} --yes").good()
    assert OLD_PASSWORD in shop.in_web("echo $DATABASE_URL").good().out
    assert shop.query(ORDERS).good().out.strip() == "tea cake milk jam"
