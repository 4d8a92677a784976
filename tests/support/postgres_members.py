"""Members of a replicated database without Docker or a cluster: the real scripts, member loop and failover rules.

Each member runs Postgres 18 as `nobody` in its own mount and PID namespaces, with Bash and BusyBox as its only other
programs, as on Alpine.
"""

import contextlib
import os
import shlex
import shutil
import socket
import subprocess
import time
from pathlib import Path

import trio

from consensus.postgres import failover
from consensus.postgres.group import PostgresGroup
from consensus.postgres.health import accepts_writes
from node.app_data.postgres.container import SUPERVISOR_FILES, script
from node.app_data.postgres.member import Surroundings
from node.app_data.postgres.member_loop import MemberLoop
from node.runtime.interface import LogStream
from tests.support.scratch import scratch_directory
from tests.support.waiting import PATIENCE_S

PROGRAMS = Path("/usr/local/lib/orca-tests/postgres-18/bin")
NOBODY = 65534
HOME = "/run/member"
"""Where a member sees its directory."""
PGDATA = f"{HOME}/volume/data"


def why_no_members():
    if os.geteuid():
        return "needs root"
    return "" if (PROGRAMS / "postgres").exists() and shutil.which("busybox") else "needs BusyBox and Postgres 18"


class Session:
    def __init__(self, process):
        self._process, self._lock = process, trio.Lock()

    async def send(self, chunk):
        async with self._lock:
            with contextlib.suppress(trio.BrokenResourceError):
                await self._process.stdin.send_all(chunk)

    async def receive(self):
        chunk = await self._process.stdout.receive_some()
        return (LogStream.STDOUT, chunk) if chunk else None


class Server:
    """One member's container and volume."""

    def __init__(self, site, name, address, directory):
        self.site, self.name, self.address, self.directory = site, name, address, directory
        self.volume = directory / "volume"
        self.data = self.volume / "data"
        self.decision = self.loop = self._process = self._scope = None
        for path in (self.volume, directory / "initdb.d", directory / "bin"):
            path.mkdir(parents=True)
        subprocess.run([shutil.which("busybox"), "--install", "-s", directory / "bin"], check=True)
        (directory / "bin/bash").symlink_to(shutil.which("bash"))
        entrypoint = Path(__file__).with_name("hosts").joinpath("postgres_entrypoint.sh").read_text()
        (directory / "bin/docker-entrypoint.sh").write_text(entrypoint.replace("/docker-entrypoint-", f"{HOME}/"))
        (directory / "bin/docker-entrypoint.sh").chmod(0o755)

    def _as_user(self, user, *words):
        environment = {
            "PATH": f"{HOME}/bin:{PROGRAMS}",
            "PGDATA": PGDATA,
            "PGPORT": self.site.port,
            "POSTGRES_USER": "app",
            "POSTGRES_PASSWORD": "secret",
            "POSTGRES_INITDB_ARGS": "--auth-local=scram-sha-256",
            "ORCA_NODE": self.name,
            "ORCA_POSTGRES_GROUP": self.site.group.id,
            "ORCA_POSTGRES_PASSWORD": self.site.group.password,
            "ORCA_POSTGRES_VOLUMES": f"{HOME}/volume",
        }
        drop = ["setpriv", "--reuid", str(user), "--regid", str(user), "--clear-groups"]
        return [*drop, "env", "-i", *(f"{name}={value}" for name, value in environment.items()), *words]

    async def start(self, *, is_plain=False):
        mounts = (
            f"mount -t tmpfs run /run; mkdir -m 777 {HOME} /run/postgresql; mount --rbind {self.directory} {HOME}; "
            "mount -t tmpfs tmp /tmp; mount -t tmpfs shm /dev/shm; cd /"
        )
        options = ("-c", f"listen_addresses={self.address}", "-c", "shared_buffers=8MB", "-c", "max_connections=20")
        supervisor = self._as_user(self.site.user, "bash", "-c", script(SUPERVISOR_FILES), "orca-postgres", *options)
        if is_plain:
            supervisor = self._as_user(self.site.user, "docker-entrypoint.sh", "postgres", *options)
        isolated = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with (self.directory / "log").open("ab") as log:
            command = [*isolated, "sh", "-ec", f"{mounts}; {shlex.join(supervisor)}; exit"]
            self._process = await trio.lowlevel.open_process(command, stdout=log, stderr=log)
        if is_plain:
            ping = [PROGRAMS / "pg_isready", "-qh", self.address, "-p", str(self.site.port)]
            await self.site.until(lambda: not subprocess.call(ping) or self._process.poll(), "the server has started")
            assert self._process.poll() is None, self.log[-2500:]
        else:
            self.start_daemon()

    async def create_plain_database(self):
        """Leave a database as a plain server would, and give it to the site's user."""
        self.site.database = "postgres"
        self.data.mkdir()
        shutil.chown(self.data, NOBODY)
        initdb = ["setpriv", "--reuid", str(NOBODY), PROGRAMS / "initdb", "--no-sync", "-U", "app", "-A", "trust", "."]
        mount = f"mount -t tmpfs run /run; mkdir {HOME}; mount --bind {self.data} {HOME}; cd {HOME}"
        await trio.run_process(["unshare", "--mount", "sh", "-ec", f'{mount}; "$@" >/dev/null', "sh", *initdb])
        await trio.run_process(["chown", "-R", f"{self.site.user}:{self.site.user}", self.data])

    def start_daemon(self):
        scope = trio.CancelScope()

        def publish(decision):
            # A cancelled loop runs on to its next checkpoint. A report from there would outlive its daemon, and the
            # leader would believe for good that the primary works.
            if not scope.cancel_called:
                self._publish(decision)

        async def run(loop):
            with scope:
                await loop.run()

        self.loop, self._scope = MemberLoop(self.name, self._exec, self._orders, publish), scope
        self.site.nursery.start_soon(run, self.loop)

    def stop_daemon(self):
        self._scope.cancel()
        self.decision = self.loop = None
        self.site.advance()

    async def kill(self):
        if self._process is not None:
            init = self._init()
            self._process.kill()
            with trio.CancelScope(shield=True):
                await self._process.wait()
                await self.site.until(lambda: not init or not Path(f"/proc/{init}/root").exists(), "it has ended")
            self._process = None
            if self._scope is not None:
                self.stop_daemon()

    def _init(self):
        with contextlib.suppress(OSError):
            return Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text().strip()
        return ""

    def inside(self, *words, user=None):
        return ["nsenter", "-t", self._init() or "0", "-m", "-p", *self._as_user(user or self.site.user, *words)]

    @contextlib.asynccontextmanager
    async def _exec(self, request):
        command = self.inside(*request.command, user=request.user)
        pipe = subprocess.PIPE
        process = await trio.lowlevel.open_process(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL)
        try:
            yield Session(process)
        finally:
            with trio.CancelScope(shield=True):
                await process.stdin.aclose()
                await process.stdout.aclose()
                await process.wait()

    def _orders(self):
        site = self.site
        peers = {node: report for node, report in site.reports.items() if node != self.name}
        upstream = "" if site.primary is self else site.primary.address
        return site.group, Surroundings(upstream=upstream, peers=peers, is_current=True)

    def _publish(self, decision):
        self.decision = decision
        self.site.advance()

    @property
    def report(self):
        return self.decision and self.decision.report

    @property
    def log(self):
        return (self.directory / "log").read_text(errors="replace")

    async def sql(self, *statements):
        """Run statements as the database's owner, and return the output."""
        login = f"host={self.address} port={self.site.port} user=app password=secret dbname={self.site.database}"
        words = [word for statement in statements for word in ("-c", statement)]
        command = [PROGRAMS / "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", login, *words]
        with trio.fail_after(PATIENCE_S):
            done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode().strip()


class Site:
    """The members, and a leader that hears from them at once."""

    def __init__(self, nursery, directory, size):
        self.nursery = nursery
        with socket.create_server(("", 0)) as listener:
            self.port = listener.getsockname()[1]
        names = [f"n{number}" for number in range(1, size + 1)]
        members = {name: slot for slot, name in enumerate(names)}
        self.group = PostgresGroup(id="g1", password="Pw1", volumes=("data",), members=members, primary="n1")
        self.servers = [Server(self, name, f"127.0.0.{slot + 2}", directory / name) for name, slot in members.items()]
        self.has_leader = True
        self.user, self.database = NOBODY, "app"
        self._announced = None

    @property
    def primary(self):
        return next(server for server in self.servers if server.name == self.group.primary)

    @property
    def standbys(self):
        return [server for server in self.servers if server is not self.primary]

    @property
    def reports(self):
        return {server.name: server.report for server in self.servers if server.report}

    def advance(self):
        evidence = failover.Evidence(reports=self.reports, now_ms=round(time.time() * 1000))
        while self.has_leader and (group := failover.advance(self.group, evidence)) != self.group:
            self.group = group
        news = self.group, {node: (one.role, one.position, one.configuration) for node, one in self.reports.items()}
        if news != self._announced:
            self._announced = news
            for server in self.servers:
                if server.loop is not None:
                    server.loop.hurry()

    def switch_over(self, successor):
        self.group = failover.step_down(self.group, successor.name, round(time.time() * 1000))
        self.advance()

    async def until(self, condition, description):
        deadline = trio.current_time() + 2 * PATIENCE_S
        while not condition():
            assert trio.current_time() < deadline, f"not in time: {description}\n{self.group!r}\n{self._diagnostics()}"
            await trio.sleep(0.1)

    async def settle(self, standbys=2):
        def is_settled():
            group, reports = self.group, self.reports
            is_safe = accepts_writes(group, reports) and failover.can_fail_over(group, reports)
            return is_safe and len(group.guarantors) == len(failover.streaming_members(group, reports)) == standbys

        await self.until(is_settled, f"{standbys} standbys could take over")

    def _diagnostics(self):
        return "\n".join(f"---- {server.name}: {server.decision}\n{server.log[-2500:]}" for server in self.servers)


@contextlib.asynccontextmanager
async def members(size=3):
    """Yield a site whose servers have not started. Each has a file system of its own, which belongs to root."""
    with scratch_directory() as directory, contextlib.ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            site = Site(nursery, directory, size)
            for server in site.servers:
                await trio.run_process(["mount", "-t", "tmpfs", "-o", "size=500m,mode=755", "disk", server.volume])
                stack.callback(subprocess.run, ["umount", "--lazy", server.volume], check=True)
            try:
                yield site
            finally:
                for server in site.servers:
                    await server.kill()
