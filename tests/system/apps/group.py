"""The apps that share a cluster: run each step for all of them, and record what each has shown."""

import contextlib
import dataclasses
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from tests.support.apps.failover import make_owner
from tests.support.apps.neighbour import Neighbour
from tests.support.waiting import pause
from tests.system.apps.app import load_apps
from tests.system.apps.projects import ComposeProject, OrcaProject
from tests.system.apps.results import Result

CONTROL_APP = "isso"
CONTROL_PORT = 8099
CLIENTS_AT_A_POWER_CUT = 3
WRITING_S = 3
ISOLATION_S = 1


class Trial:
    """One app under Compose and under Orca."""

    def __init__(self, app, cluster):
        self.app = app
        self.reference = ComposeProject(app, cluster)
        self.project = OrcaProject(app, cluster)
        self.result = Result()


class Group:
    def __init__(self, apps, cluster):
        self.cluster = cluster
        self.trials = [Trial(app, cluster) for app in apps]
        self.neighbour = Neighbour(cluster)

        control_app = load_apps()[CONTROL_APP]
        self.control = _without_holding(control_app, cluster)
        for app in (*apps, control_app):
            for image in app.build_images():
                image.push(cluster.registry)

    @property
    def deployed(self):
        """The trials whose apps run under Orca. The others have failed already, and would only make each step wait."""
        return [trial for trial in self.trials if "deploy" in trial.result.passed]

    def control_address(self):
        """Return the control's port on its owner. A port that is not held stays with Docker, on that host only."""
        (replica,) = self.cluster.ready_replicas(f"control/{self.control.app.service}")
        return self.control.address(replica.host)

    def run_step(self, name, step, trials, *, is_concurrent=True):
        """Call `step` for every trial, even if it fails for some, and then raise those failures together."""
        failures = []

        def run(trial):
            began = time.monotonic()
            try:
                step(trial)
            except Exception as error:  # noqa: BLE001 - raised below
                error.add_note(f"in the step {name!r} of {trial.app.title}")
                failures.append(error)
                traceback.print_exception(error)  # pytest reports it only at the end of the stage
                trial.result.failed.append(name)
            else:
                trial.result.passed.append(name)
            trial.result.save(trial.app)
            print(f"{trial.app.title}, {name}: {time.monotonic() - began:.0f} s")  # noqa: T201 - shown by `pytest -s`

        with ThreadPoolExecutor(len(self.trials) if is_concurrent else 1) as pool:
            list(pool.map(run, trials))
        if failures:
            raise ExceptionGroup(f"the step {name!r} has failed", failures)

    def move_to(self, host, projects):
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda project: make_owner(project, host), projects))

    @contextlib.contextmanager
    def after_power_cut(self, owner, projects):
        """Cut the power of `owner` while clients write to its `projects`, and keep it off during the block.

        For its last second, the other hosts no longer hear it, but the clients do. A write of that second can reach
        no standby, so it is lost unless its acknowledgement is held.
        """
        self.move_to(owner, projects)
        with contextlib.ExitStack() as clients:
            for project in projects:
                clients.enter_context(project.client.writing(project.address(owner), CLIENTS_AT_A_POWER_CUT))
            for project in projects:
                project.client.wait_for_writes()
            pause(WRITING_S)

            for other in self.cluster.others(owner):
                other.network.block("-s", owner.address)
            pause(ISOLATION_S)
            owner.cut_power()

        for other in self.cluster.live:
            other.network.unblock()
        try:
            yield
        finally:
            self.cluster.power_on(owner)


def _without_holding(app, cluster):
    """Return a project of `app` on another port, whose responses are not held."""
    project = OrcaProject(dataclasses.replace(app, port=CONTROL_PORT), cluster, "control")
    ports = f'ports: ["{app.port}:{app.container_port}"]'
    unheld = f'ports: ["{CONTROL_PORT}:{app.container_port}"]\n    x-orca: {{ ingress: {{ hold: false }} }}'
    project.host.edit("control/compose.yaml", ports, unheld)
    return project
