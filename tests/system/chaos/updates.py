"""Rehearsed deploys of the project that fails over. No outcome excuses the loss of an acknowledged write.

Each new image leaves a mark in the site's volume when it starts, as a migration would. The data is therefore that of
the release that runs if it has the mark exactly when the update is done.
"""

import itertools

from tests.support.apps.images import IMAGES, push_app_image
from tests.system.chaos.schedule import UPDATE_PHASES
from tests.system.chaos.workload import PRESS

SITE = "/var/www/html"
AT_START = {
    "good": "true",
    "broken": "exit 1",
    "damaging": f'case "$ORCA_SERVICE" in {PRESS}/*) rm -rf {SITE}/wp-content/uploads; exit 1;; esac',
}
FIRST_BUILD = 1000
"""The builds below it are those of ordinary deploys."""


class Updates:
    """Each action is a method that takes the step. `wait` calls a function until it returns true."""

    def __init__(self, cluster, uploads, operator, going_back, history, wait):
        self._cluster = cluster
        self._uploads = uploads
        self._operator = operator
        self._going_back = going_back
        self._history = history
        self._wait = wait
        self._builds = itertools.count(FIRST_BUILD)
        self._judged = {None}

    def perform(self, step):
        self._history.note(f"action: {step}")
        getattr(self, step.kind)(step)

    def update(self, step):
        """Begin an update, and judge it once the faults have stopped."""
        release = self._uploads.release._replace(build=next(self._builds))
        files = self._uploads.check_out(self._operator.host, release)
        self._push(release.build, AT_START[step.variant])

        if self._operator.orca("deploy", *files, "--rehearse", "--detach"):
            self._wait(self._latest, "the update has begun")
        elif not self._going_back.has_faults:
            self._history.violate(f"an update of {PRESS} did not begin, without a fault")
        self._operator.follow_up(lambda: self._judge(release, step.variant))

    def reach_phase(self, step):
        update = self._pass_through(UPDATE_PHASES[: UPDATE_PHASES.index(step.variant)])
        if update["phase"] in {"abandoned", "failed"}:
            self._history.violate(f"the update has ended without a fault: {update}")

    def expect_outcome(self, step):
        update = self._pass_through(UPDATE_PHASES)
        if update["phase"] != step.variant:
            self._history.violate(f"without a fault, the update should be {step.variant}: {update}")

    def _push(self, build, script):
        """Replace the image of `build` by one that first runs `script`."""
        image = IMAGES["wordpress:6"]
        start = f'touch {SITE}/build-{build}; {script}; exec "$@"'
        push_app_image(
            self._cluster.registry,
            "wordpress:6",
            f"wordpress:6.{build}",
            Env=[*image["Env"], f"IMAGE_BUILD={build}"],
            Entrypoint=["sh", "-c", start, "sh", *image.get("Entrypoint", ())],
        )

    def _latest(self):
        """Return the update of this episode; None if the operator's node knows of none."""
        update = self._operator.host.get(f"/v1/projects/{PRESS}/update")
        return None if update.get("id") in self._judged else update

    def _pass_through(self, phases):
        """Return the update once it is in none of `phases`. Each of them has the usual time limit."""
        update = self._wait(self._latest, "the update is known")
        while update["phase"] in phases:

            def next_phase(phase=update["phase"]):
                latest = self._latest()
                return latest and latest["phase"] != phase and latest

            update = self._wait(next_phase, f"the update leaves the phase {update['phase']}", interval_s=0.1)
            self._history.note(f"  update: {update['text']}")
        return update

    def _judge(self, release, kind):
        # A command whose response was lost may be committed late. This one is ordered after it.
        self._wait(lambda: self._operator.orca("secrets", "set", "barrier", stdin="x"), "the quorum commits")
        update = self._pass_through(UPDATE_PHASES) if self._latest() else {}
        self._judged.add(update.get("id"))

        is_done = update.get("phase") == "done"
        if is_done and kind != "good":
            self._history.violate(f"false success: a {kind} release was applied: {update}")
        if is_done:
            self._uploads.release = release

        self._going_back.wait_for_release()  # and for uploads through every host, so the project is open
        files = self._uploads.site.execute(release.web, f"ls {SITE}").split()
        if (f"build-{release.build}" in files) != is_done:
            self._history.violate(f"wrong data: {PRESS} runs one release on the data of the other: {update}")

        self._wait(self._has_no_preview, "nothing is left of the rehearsal")
        return True

    def _has_no_preview(self):
        for host in self._cluster.hosts:
            status = host.get("/v1/status")
            pooled = {view["project"] for view in status.get("failover", ())}
            if pooled != {PRESS} or status.get("project_copies"):
                return False
        return True
