"""A real Redis keeps its data when the start script turns its append-only file on, also for the second time."""

import contextlib
import os
import shutil
import subprocess
import time
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.app_data.redis.container import with_append_only_file
from orca.model.spec import ContainerImage
from tests.recorded.recordings import REDIS
from tests.support.consensus.scheduler.failover_world import app
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(not shutil.which("redis-check-rdb"), reason="needs redis-tools")


class Server:
    def __init__(self, directory):
        self.directory = directory
        # Debian's server is a link to this program, which acts by the name that it is called with.
        (directory / "redis-server").symlink_to(shutil.which("redis-check-rdb"))

    def ask(self, *words):
        command = ["redis-cli", "-s", self.directory / "s", *words]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()

    @contextlib.contextmanager
    def running(self, *arguments, since_ms=None):
        """Run it, behind the script if `since_ms` is given, and then kill it."""
        command = ("./redis-server", *arguments, "--port", "0", "--unixsocket", str(self.directory / "s"))
        spec = replace(app(), source=ContainerImage(image="redis", entrypoint=(), command=command))
        if since_ms is not None:
            spec = with_append_only_file(spec, SimpleNamespace(created_at_ms=since_ms, revisions=()), None)
        words = (*spec.source.entrypoint, *spec.source.command)
        with subprocess.Popen(words, cwd=self.directory, env=os.environ | spec.env) as process:
            try:
                until(lambda: self.ask("ping") == ["PONG"], "Redis responds")
                yield
            finally:
                process.kill()

    def age_append_only_file(self):
        files = list(self.directory.glob("**/appendonlydir/*"))
        assert files
        for file in files:
            os.utime(file, (time.time() - 60,) * 2)


@pytest.fixture
def server(tmp_path_factory):
    return Server(tmp_path_factory.mktemp("redis"))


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
