"""A real Redis keeps its data when the start script turns its append-only file on, also for the second time."""

import contextlib
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.app_data.redis.container import with_append_only_file
from orca.model.spec.service import ContainerImage
from tests.recorded.recordings import REDIS
from tests.support.consensus.scheduler.failover_world import app
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(not shutil.which("redis-check-rdb"), reason="needs redis-tools")


AS_REDIS_8 = """
if ! ls -A | grep -qvx -e appendonlydir -e '.*[.]rdb'; then chown -R nobody .; fi
exec setpriv --reuid nobody "$@"
"""
"""It takes over a directory only if that has nothing but the server's usual files."""
AS_VALKEY = 'exec "$@" $VALKEY_EXTRA_FLAGS'


class Server:
    def __init__(self, root):
        self.root = root
        self.directory = root / "data"
        self.directory.mkdir()
        self.env = {}
        self.set_entrypoint('exec "$@"')
        # Debian's server is a link to this program, which acts by the name that it is called with.
        (root / "redis-server").symlink_to(shutil.which("redis-check-rdb"))

    def set_entrypoint(self, script):
        path = self.root / "docker-entrypoint.sh"
        path.write_text(f"#!/bin/sh\n{script}")
        path.chmod(0o755)

    def ask(self, *words):
        command = ["redis-cli", "-s", self.root / "s", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()

    def start(self, *arguments, since_ms=None, **options):
        """Start it, behind the script if `since_ms` is given."""
        command = ("redis-server", *arguments, "--port", "0", "--unixsocket", str(self.root / "s"))
        spec = replace(
            app(), source=ContainerImage(image="redis", entrypoint=("docker-entrypoint.sh",), command=command)
        )
        if since_ms is not None:
            spec = with_append_only_file(spec, SimpleNamespace(created_at_ms=since_ms, revisions=()), None)
        words = (*spec.source.entrypoint, *spec.source.command)
        env = {"PATH": f"{self.root}:{os.environ['PATH']}", **spec.env, **self.env}
        return subprocess.Popen(words, cwd=self.directory, env=env, **options)

    @contextlib.contextmanager
    def running(self, *arguments, since_ms=None):
        """Run it, and then kill it."""
        with self.start(*arguments, since_ms=since_ms) as process:
            try:
                until(lambda: self.ask("ping") == ["PONG"], "Redis responds")
                yield
            finally:
                process.kill()

    def save_first_count(self, *arguments):
        with self.running(*arguments):
            assert [self.ask("incr", "count"), self.ask("save")] == [["1"], ["OK"]]

    def assert_counts_through_kills(self, first, *arguments):
        for count in (first, first + 1):
            with self.running(*arguments, since_ms=1):
                assert self.ask("incr", "count") == [str(count)]

    def age_append_only_file(self):
        files = list(self.directory.glob("**/appendonlydir/*"))
        assert files
        for file in files:
            os.utime(file, (time.time() - 60,) * 2)


@pytest.fixture
def server():
    with tempfile.TemporaryDirectory(dir="/tmp") as root:  # another user cannot enter pytest's directories
        Path(root).chmod(0o777)
        yield Server(Path(root))


@pytest.mark.parametrize("arguments", [(), ("main.conf",)])
def test_data_survives_turning_the_file_on_and_off_and_on(server, arguments):
    (server.directory / "my data").mkdir()
    (server.directory / "main.conf").write_text('appendonly no\r\ninclude more.conf\nDIR "my data"')
    (server.directory / "more.conf").write_text("# save ''\ndbfilename other.rdb\n")

    for count, since_ms in enumerate((None, 1, None, 2), 1):
        with server.running(*arguments, since_ms=since_ms):
            assert server.ask("incr", "count") == [str(count)]
            server.ask("shutdown")
        if since_ms is not None:
            server.age_append_only_file()


@pytest.mark.parametrize("is_redeployed", [False, True])
def test_write_after_the_last_dump_survives_a_kill_although_the_dump_looks_newer(server, is_redeployed):
    with server.running(since_ms=1):
        assert server.ask("config", "get", "appendfsync") == ["appendfsync", "no"]
        server.ask("save")
        server.ask("set", "late", "yes")

    if is_redeployed:  # the dump took long to write
        os.utime(server.directory / "dump.rdb", (time.time() + 60,) * 2)
    else:  # the clock of a new owner is behind
        server.age_append_only_file()
    with server.running(since_ms=2 if is_redeployed else 1):
        assert server.ask("get", "late") == ["yes"]


@pytest.mark.parametrize("archive", sorted(REDIS.iterdir()), ids=lambda path: path.name)
@pytest.mark.parametrize(("has_marker", "keys"), [(True, ["early", "late"]), (False, ["early"])])
def test_marker_of_a_release_keeps_its_append_only_file_in_use(server, archive, has_marker, keys):
    subprocess.run(["tar", "-xf", archive, "-C", server.directory], check=True)
    if not has_marker:  # the control, which shows that nothing else saves the last write
        (server.directory / ".orca-append-only").unlink()

    with server.running(since_ms=1_700_000_000_000):
        assert sorted(server.ask("keys", "*")) == keys


def test_server_that_is_configured_not_to_persist_is_left_alone(server):
    (server.directory / "cache.conf").write_text('save 60 1\nsave ""\n')
    with server.running("cache.conf", since_ms=1):
        assert server.ask("config", "get", "appendonly") == ["appendonly", "no"]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("content", ["nothing", "a marker", "a dump"])
def test_redis_8_takes_over_a_directory_of_root(server, content):
    if content == "a marker":
        (server.directory / ".orca-append-only").write_text("1\n")
    if content == "a dump":
        server.save_first_count()

    server.set_entrypoint(AS_REDIS_8)
    server.assert_counts_through_kills(2 if content == "a dump" else 1)
    assert (server.directory / ".orca-append-only").read_text() == "1\n"


@pytest.mark.parametrize("entrypoint", [AS_VALKEY, 'exec "$@"'])
def test_valkeys_variable_counts_only_if_the_entrypoint_passes_it_on(server, entrypoint):
    (server.directory / "inner").mkdir()
    server.set_entrypoint(entrypoint)
    server.env = {"VALKEY_EXTRA_FLAGS": "--dir inner --dbfilename db.bin --appendfsync everysec --io-threads 2"}
    server.save_first_count()
    server.assert_counts_through_kills(2)

    with server.running(since_ms=1):
        assert [server.ask("config", "get", name)[1] for name in ("appendfsync", "io-threads")] == ["no", "1"]


def test_settings_count_in_the_order_in_which_the_server_reads_them(server):
    (server.directory / "a/b").mkdir(parents=True)
    (server.directory / "main.conf").write_text("dir a \r\n")
    (server.directory / "a/more.conf").write_text("dbfilename last\n")
    arguments = ("main.conf", "--dbfilename", "first", "--include", "more.conf", "--dir", "b")
    server.save_first_count(*arguments)
    server.assert_counts_through_kills(2, *arguments)


def test_server_does_not_start_empty_beside_a_dump_that_a_hidden_setting_names(server):
    server.set_entrypoint('exec "$@" --dbfilename hidden.rdb')
    server.save_first_count()
    with server.start(since_ms=1, stderr=subprocess.PIPE, text=True) as process:
        assert "hidden.rdb may have the server's data" in process.communicate(timeout=30)[1]
    assert process.returncode == 1

    server.assert_counts_through_kills(2, "--dbfilename", "hidden.rdb")


def test_marker_does_not_vouch_for_the_time_with_another_image():
    def revision(at_ms, image):
        return SimpleNamespace(
            at_ms=at_ms, spec=replace(app(), source=ContainerImage(image=image), has_append_only_file=True)
        )

    revisions = [revision(10, "redis:8"), revision(20, "redis:8-minimal"), revision(30, "redis:8")]
    started = with_append_only_file(revisions[-1].spec, SimpleNamespace(created_at_ms=10, revisions=revisions), None)
    assert started.env["ORCA_REDIS_SINCE"] == "21"
