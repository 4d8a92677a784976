"""Two more services in the project that fails over: socket.io behind a route, and Redis at a published port."""

import contextlib
import shutil

from tests.support.apps.server_images import push_python_servers
from tests.support.apps.writers import Chat, Redis
from tests.support.paths import ROOT

SERVICES = """services:
  chat:
    image: python-servers:1
    command: python3 -m flask --app /chat.py run --host 0.0.0.0 --port 3000
    restart: always
    expose: ["3000"]
    volumes: ["./chat.py:/chat.py:ro", "/data"]
    x-orca:
      routes: [{ path: /socket.io }]

  store:
    image: redis:7
    restart: always
    ports: ["6379:6379"]

"""


class Streams:
    """Writes over a WebSocket and over TCP through every host. It cannot follow a restore."""

    names = ("chat", "store")

    def __init__(self, cluster, history):
        self._cluster = cluster
        self._history = history
        self._writers = [Chat(cluster, port=80), Redis(cluster)]
        self._traffic = contextlib.ExitStack()

    @property
    def count(self):
        return sum(len(writer.acknowledged) for writer in self._writers)

    def add_to(self, site):
        push_python_servers(self._cluster.registry)
        shutil.copy(ROOT / "tests/support/apps/office/chat.py", site.host.path(site.name))
        site.edit("compose.yaml", "services:\n", SERVICES)

    def start(self):
        for writer in self._writers:
            self._traffic.enter_context(writer.writing(self._cluster.hosts))

    def stop(self):
        self._traffic.close()

    def check(self):
        for writer in self._writers:
            for host in self._cluster.hosts:
                writer.wait_for_write(host)
            if lost := sorted(writer.lost()):
                self._history.violate(f"lost data: {writer} lacks {len(lost)} acknowledged writes: {lost[:20]}")
