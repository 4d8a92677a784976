"""Clients of several protocols, each of which remembers the writes that its server has acknowledged."""

import contextlib
import gc
import itertools
import re
import socket
import subprocess
import threading

from tests.support.apps.server_images import client_library
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.network import entered
from tests.support.http_client import request

TIMEOUT_S = 20
PAUSE_S = 0.5
CLIENT_THREADS = re.compile("keep_writing|_read_loop|_write_loop")
"""The names of the writers' threads, and of those that socket.io's client starts."""


def collect_connections(writers):
    """Close what the client libraries have left open after failures, or a later test would get those warnings."""

    def have_ended():
        return not any(CLIENT_THREADS.search(thread.name) for thread in threading.enumerate())

    with contextlib.suppress(AssertionError):  # a thread that never ends keeps its connection, and causes no warning
        wait_for(have_ended, "the clients' threads end")
    for writer in writers:
        writer.last_error = None
    gc.collect()


class Writer:
    """A subclass opens a `_session` to an address, and can `_write` a key and `_read` all keys in it.

    Any exception means that a write was not acknowledged.
    """

    def __init__(self, cluster):
        self.acknowledged = set()
        self.last_error = None
        self._cluster = cluster
        self._keys = (f"key{number}" for number in itertools.count())
        self._taking_key = threading.Lock()

    def __repr__(self):
        return type(self).__name__

    def write_once(self, host):
        """Return whether a write through `host` was acknowledged."""
        with self._tolerating_failure(), self._session(host.address) as session:
            self._write_next(session)
            return True
        return False

    def wait_for_write(self, host):
        self._wait(lambda: self.write_once(host), f"{self} writes through {host.name}")

    def lost(self, host=None):
        """Return the acknowledged keys that the server lacks. Only the reading is retried, and never the verdict."""
        expected = set(self.acknowledged)
        address = (host or self._cluster.live[0]).address

        def read():
            with self._tolerating_failure(), self._session(address) as session:
                return [set(self._read(session))]

        (stored,) = self._wait(read, f"{self} reads its keys")
        return expected - stored

    @contextlib.contextmanager
    def writing(self, hosts):
        """Keep writing through each of `hosts`, on connections that stay open until they fail."""
        stopping = threading.Event()

        def keep_writing(host):
            while not stopping.wait(PAUSE_S):
                with self._tolerating_failure(), self._session(host.address) as session:
                    while not stopping.wait(PAUSE_S):
                        self._write_next(session)

        # They are not joined, because a client with default settings waits for minutes for a host without power.
        for host in hosts:
            threading.Thread(target=keep_writing, args=(host,), daemon=True).start()
        try:
            yield
        finally:
            stopping.set()

    def _session(self, address):
        return contextlib.nullcontext(address)

    def _write_next(self, session):
        with self._taking_key:
            key = next(self._keys)
        self._write(session, key)
        self.acknowledged.add(key)

    def _wait(self, condition, description):
        try:
            return wait_for(condition, description)
        except AssertionError as error:
            raise error from self.last_error

    @contextlib.contextmanager
    def _tolerating_failure(self):
        try:
            with entered(f"/run/netns/{self._cluster.client.name}"):
                yield
        except Exception as error:  # noqa: BLE001 - each library has its own errors
            self.last_error = error

    def _request(self, status, method, url, **options):
        response = request(self._cluster.client, method, url, timeout_s=TIMEOUT_S, **options)
        assert response.status == status, response
        return response


class WebDav(Writer):
    """Uploads under a temporary name and then moves the file, as sync clients do."""

    def _write(self, address, key):
        draft = f"http://{address}/{key}.part"
        self._request(201, "PUT", draft, body=key)
        self._request(201, "MOVE", draft, headers={"Destination": f"/{key}.txt"})

    def _read(self, address):
        listing = self._request(207, "PROPFIND", f"http://{address}/", headers={"Depth": "1"})
        return re.findall(r"(key\d+)\.txt", listing.text)


class Shop(Writer):
    def _write(self, address, key):
        self._request(201, "POST", f"http://{address}:8000/orders/{key}")

    def _read(self, address):
        return self._request(200, "GET", f"http://{address}:8000/orders").json()


class Chat(Writer):
    def __init__(self, cluster, port=3000):
        super().__init__(cluster)
        self._socketio = client_library("socketio")
        self._port = port

    @contextlib.contextmanager
    def _session(self, address):
        client = self._socketio.Client(reconnection=False, handle_sigint=False)
        try:
            client.connect(f"http://{address}:{self._port}", wait_timeout=TIMEOUT_S)
            assert client.transport() == "websocket"
            yield client
        finally:
            client.disconnect()

    def _write(self, client, key):
        assert client.call("save", key, timeout=TIMEOUT_S) == "saved"

    def _read(self, client):
        return client.call("history", timeout=TIMEOUT_S).split()


class Broker(Writer):
    """Publishes persistent messages to a durable queue, and waits for RabbitMQ to confirm each."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self._pika = client_library("pika")

    @contextlib.contextmanager
    def _session(self, address):
        with self._pika.BlockingConnection(self._pika.ConnectionParameters(address)) as connection:
            channel = connection.channel()
            channel.queue_declare("work", durable=True)
            channel.confirm_delivery()
            yield channel

    def _write(self, channel, key):
        channel.basic_publish("", "work", key, self._pika.BasicProperties(delivery_mode=2), mandatory=True)

    def _read(self, channel):
        """The messages are not acknowledged, so they return to the queue."""
        count = channel.queue_declare("work", durable=True).method.message_count
        deliveries = itertools.islice(channel.consume("work", inactivity_timeout=TIMEOUT_S), count)
        return [body.decode() for _, _, body in deliveries]


class Git(Writer):
    """Pushes a new commit to a new branch over SSH."""

    def __init__(self, cluster, directory):
        super().__init__(cluster)
        self._directory = directory
        self._git("init", "-q")
        self._empty_tree = self._git("write-tree")
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)
        self.public_key = (directory / "key.pub").read_text().strip()

    def _write(self, address, key):
        commit = self._git("commit-tree", "-m", key, self._empty_tree)
        self._git("push", f"ssh://root@{address}:2222/git/project.git", f"{commit}:refs/heads/{key}")

    def _read(self, address):
        """The server does not list a branch whose commit it lacks."""
        return re.findall(r"key\d+", self._git("ls-remote", f"ssh://root@{address}:2222/git/project.git"))

    def _git(self, *arguments):
        ssh = (
            "ssh -F none -i key -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "
            f"-o ConnectTimeout={TIMEOUT_S} -o ServerAliveInterval=7"
        )
        settings = ("-c", f"core.sshCommand={ssh}", "-c", "user.name=Test", "-c", "user.email=test@example.com")
        command = ["git", "-C", self._directory, *settings, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()


class Redis(Writer):
    """Talks to a published Redis over one TCP connection."""

    @contextlib.contextmanager
    def _session(self, address):
        with socket.create_connection((address, 6379), TIMEOUT_S) as link, link.makefile("rw") as stream:
            yield stream

    def _write(self, stream, key):
        assert self._ask(stream, f"SADD keys {key}") == ":1\n"

    def _read(self, stream):
        count = int(self._ask(stream, "SMEMBERS keys").removeprefix("*"))
        lines = [stream.readline() for _ in range(2 * count)]
        assert all(line.endswith("\n") for line in lines), "the reply was cut off"
        return [line.strip() for line in lines[1::2]]

    def _ask(self, stream, command):
        stream.write(f"{command}\r\n")
        stream.flush()
        return stream.readline()
