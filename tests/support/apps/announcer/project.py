"""Deploy the announcer, and compare what its observer has seen with its volume."""

import time
from pathlib import Path

from tests.support.apps.announcer import program
from tests.support.apps.announcer.observer import ASKED_WAYS, Observer, Ports
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.compose_files import deploy_compose

IMAGE = "python:3.11-slim"
SOURCE = Path(program.__file__).read_text()
WAYS = (*ASKED_WAYS, "call", "open-call", "datagram", "relayed-call", "relayed-datagram", "other-project")
RELAYS = 2
"""They run on different nodes, so one is never on the owner."""
OUTSIDER = "outside-container"
"""A further way, once `start_outsider` was called."""
OPT_OUTS = {"hold": False, "unheld_calls": True}


def now():
    """Return the number that a write would get at this instant."""
    return time.monotonic_ns()


class Announcer:
    """The services `announcer` and `relay` in the project `name`, and callers in another project on every host.

    Every way carries a number each `interval_s`. A control has every opt-out, and so `is_held` is false for it.
    """

    def __init__(self, cluster, name, *, first_port=7100, interval_s=1, is_held=True):
        self.cluster = cluster
        self.name = name
        self.ways = WAYS
        self.ports = Ports.starting_at(first_port)
        self.observer = Observer(cluster, name, self.ports, interval_s)
        self.callers = f"{name}-callers/caller"
        self._opt_outs = {} if is_held else OPT_OUTS
        self._network = f"shared-{name}"
        self._environment = {
            "PROJECT": name,
            "APP_HOST": "announcer",
            "VOLUME": "/data",
            "OBSERVER_HOST": cluster.client.address,
            "OBSERVER_PORT": str(self.ports.observer),
            "INTERVAL_S": str(interval_s),
        }

    # Deploying

    def compose(self):
        """Return the project's Compose file."""
        ports = self.ports
        app = self._service("app") | {
            "volumes": ["/data"],
            "networks": ["default", "shared"],
            "expose": [f"{program.HTTP_PORT}", f"{program.UDP_PORT}/udp"],
            "ports": [f"{ports.tcp}:{program.HTTP_PORT}", f"{ports.udp}:{program.UDP_PORT}/udp"],
            "x-orca": self._routed("announcer", udp=[f"{ports.udp_ingress}:{program.UDP_PORT}"]),
        }
        relay = self._service("relay") | {
            "expose": [f"{program.HTTP_PORT}"],
            "deploy": {"replicas": RELAYS, "placement": {"max_replicas_per_node": 1}},
            "x-orca": self._routed("relay"),
        }
        return {
            "x-orca": {"failover": True},
            "services": {"announcer": app, "relay": relay},
            "networks": {"shared": {"name": self._network}},
        }

    def deploy(self, compose=None):
        """Deploy the project, or a changed `compose` file of it, and then its callers."""
        deploy_compose(self.cluster.operator, self.name, compose or self.compose())
        self.deploy_callers()

    def deploy_callers(self):
        caller = self._service("caller", WAY="other-project") | {"deploy": {"mode": "global"}}
        compose = {"services": {"caller": caller}, "networks": {"default": {"name": self._network}}}
        deploy_compose(self.cluster.operator, self.callers.partition("/")[0], compose)

    def start_outsider(self, host):
        """Start a caller on the shared network by hand. Nothing starts it again after a power cut."""
        variables = [f"--env={name}={value}" for name, value in (self._environment | {"WAY": OUTSIDER}).items()]
        options = ("--detach", "--rm", "--network", self._network, *variables)
        host.docker("run", *options, IMAGE, "python3", "-c", SOURCE, "caller")
        self.ways = (*WAYS, OUTSIDER)

    def remove(self):
        self.observer.stop()
        for project in (self.callers.partition("/")[0], self.name):
            self.cluster.orca("down", project, "--volumes", "--yes")

    def _service(self, role, **variables):
        return {
            "image": IMAGE,
            "command": ["python3", "-c", SOURCE, role],
            "environment": self._environment | variables,
            "restart": "always",
        }

    def _routed(self, service, **ingress):
        return {
            "domain": f"{service}.{self.name}.test",
            "port": program.HTTP_PORT,
            "drain_timeout": "1s",  # the streams would not end in time anyway
            "ingress": ingress | self._opt_outs,
        }

    # Checking

    def seen_since(self, instant):
        """Return the ways that have announced a write from after `instant`, each with the count of those writes."""
        counts = {way: len({number for number in self.observer.seen(way) if number > instant}) for way in self.ways}
        return {way: count for way, count in counts.items() if count}

    def silent_since(self, instant, ways=None):
        """Return those of `ways`, by default all, that have announced no write from after `instant`."""
        return [way for way in ways or self.ways if max(self.observer.seen(way), default=0) <= instant]

    def wait_for_numbers(self, ways=None):
        """Wait until each of `ways`, by default all, has announced a write that is made from now on."""
        began = now()
        try:
            wait_for(lambda: not self.silent_since(began, ways), f"each way of {self.name} carries numbers")
        except AssertionError as error:
            error.add_note(f"silent: {self.silent_since(began, ways)}")
            raise

    def lost(self):
        """Return the numbers that were seen but that the present owner lacks, for each way that has any."""
        seen = {way: set(self.observer.seen(way)) for way in self.ways}  # first, because the app goes on writing
        (app,) = self.cluster.ready_replicas(f"{self.name}/announcer")
        stored = set(app.host.docker("exec", app.container["Id"], "cat", "/data/numbers").split())

        missing = {way: sorted(number for number in seen[way] if str(number) not in stored) for way in self.ways}
        return {way: numbers for way, numbers in missing.items() if numbers}
