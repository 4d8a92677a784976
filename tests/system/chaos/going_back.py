"""The operator's mistakes on the project that fails over, and the restores, undos and previews that follow them.

Each action is a method that takes the step. As with the other actions, a command may fail during a fault and still take
effect, so its result is judged in a follow-up, from what the cluster has recorded.
"""

import copy
import itertools
import time
from datetime import UTC, datetime

from tests.support.apps.sites import PASSWORD_MARK
from tests.support.waiting import pause
from tests.system.chaos.actions import PATIENT
from tests.system.chaos.uploads import SECRET
from tests.system.chaos.workload import PRESS

SNAPSHOT_PERIOD_S = 10
"""The history of the last minutes has one snapshot for each such period."""
DATA_AGE_S_MAX = 90
"""How much earlier than the given time the restored data may be. After five minutes, the periods last a minute."""


class GoingBack:
    """Runs its commands through `operator`. `wait` calls a function until it returns true.

    `has_faults` says whether the step that it performs may meet a fault.
    """

    def __init__(self, cluster, uploads, operator, history, wait):
        self._cluster, self._uploads, self._operator, self._history = cluster, uploads, operator, history
        self._wait = wait
        self.has_faults = False
        self._numbers = itertools.count(2)
        self._marked_at = 0
        self._marked_release = self._replaced_release = None
        self._deployed_at = 0

    def perform(self, step):
        self._history.note(f"action: {step}")
        getattr(self, step.kind)(step)

    # Mistakes. No fault is in effect, so each of their commands must succeed.

    def mark(self, step):
        """Note the time and the release that a restore will return to."""
        release = self._uploads.release
        if step.variant == "with a secret" and not release.has_secret:
            self._set_secret(release.password)
            self._deploy(has_secret=True)
        self._wait_for_uploads()
        pause(SNAPSHOT_PERIOD_S + 2)
        self._marked_at, self._marked_release = time.time(), self._uploads.release

    def rename_site(self, _):
        self._deploy(web="wordpress" if self._uploads.release.web != "wordpress" else "blog")

    def update_site(self, _):
        self._deploy(build=next(self._numbers))

    def rotate_password(self, _):
        """MariaDB keeps the password with its data, so earlier data needs the earlier secret."""
        password = f"{PASSWORD_MARK}{next(self._numbers)}Rt5"
        statement = f"alter user wordpress identified by '{password}'"
        self._uploads.site.execute("db", f'MYSQL_PWD=$MARIADB_ROOT_PASSWORD mariadb -h db -u root -e "{statement}"')
        if not self._uploads.release.has_secret:
            self._deploy(password=password)
            return
        self._set_secret(password)
        self._uploads.release = self._uploads.release._replace(password=password)
        self.wait_for_release()

    def prune_images(self, _):
        """Delete each WordPress image that no container uses, as `docker image prune --all` would."""
        for host in self._cluster.live:
            host.run("docker", "container", "prune", "--force", "--filter", f"label=orca.project={PRESS}")
            images = host.docker("image", "ls", "--quiet", "wordpress").split()
            removed = host.run("docker", "image", "rm", "--force", *images).out.count("Deleted:")
            self._history.note(f"  {host.name} had {len(set(images))} images, and has deleted {removed} of their parts")

    def delete_project(self, _):
        self._succeed("down", PRESS, "--volumes", "--yes", *PATIENT)

    # Ways back

    def go_back(self, step):
        is_before_deploy = step.variant == "before the deploy"
        asked_for = self._deployed_at if is_before_deploy else self._marked_at
        at = datetime.fromtimestamp(self._marked_at, UTC).isoformat()

        def check(restore, began_at):
            data_at = min(source["at_ms"] for source in restore["sources"]) / 1000
            if not self._marked_at - DATA_AGE_S_MAX < data_at < asked_for + 0.01:
                self._history.violate(f"wrong data: {PRESS} has returned to {self._history.offset(data_at)}")
            times = {"data_at": data_at, "asked_for": asked_for, "began_at": began_at}
            self._uploads.lineage.after_restore(*self._uploads.read(), **times)

        self._restore(["--before-deploy"] if is_before_deploy else ["--at", at], self._marked_release, check)

    def undo(self, _):
        def check(_restore, began_at):
            self._uploads.lineage.after_undo(*self._uploads.read(), began_at=began_at)

        self._restore(["--undo"], self._replaced_release, check)

    def preview(self, step):
        """Start a copy of the site, write to it, and remove it or let it expire."""
        number, host = next(self._numbers), self._operator.host
        site = copy.copy(self._uploads.site)
        site.name, site.domain = f"pr-{number}", f"pr-{number}.{site.domain}"
        absent = self._uploads.lineage.absent
        expected = {upload.name for upload in self._uploads.acknowledged} - absent
        deploy = ("deploy", *self._uploads.check_out(host), "-p", site.name)
        if self._uploads.release.has_secret:
            self._operator.orca("secrets", "set", f"{site.name}/{SECRET}", stdin=self._uploads.release.password)
        is_deployed = self._operator.orca(*deploy, "--data-from", PRESS, "--expires", "1h", *PATIENT)
        if not is_deployed and not self.has_faults:
            self._history.violate(f"a preview of {PRESS} failed without a fault")

        def check_and_remove():
            if is_deployed:
                absent.add(own := f"only-in-{site.name}")
                self._wait(lambda: site.write(host, own)[1], f"{site.name} accepts an upload")
                if lost := sorted((expected | {own}) - site.stored()):
                    self._history.violate(f"lost data: {site.name} lacks {len(lost)} uploads: {lost[:20]}")
            if is_deployed and step.variant == "expires":
                self._wait(lambda: self._operator.orca(*deploy, "--expires", "1s", "--detach", host=host), "it deploys")
            else:
                self._wait(lambda: self._is_gone(site.name) or self._take_down(site.name), f"{site.name} is removed")
            self._wait(lambda: self._is_gone(site.name), f"nothing is left of {site.name}")
            return True

        self._operator.follow_up(check_and_remove)

    def _restore(self, options, release, check):
        """Run a restore that returns to `release`. `check` gets its status and its start, once it has succeeded."""
        previous = self._wait(lambda: self._status(self._operator.host), "the last restore is known").get("restore")
        began_at = time.time()
        is_reported_done = self._operator.orca("restore", PRESS, *options, "--earlier-secrets", "--yes")
        had_faults = self.has_faults
        if not is_reported_done and not had_faults:
            self._history.violate(f"a restore of {PRESS} failed without a fault")

        def judge():
            # A command whose response was lost may be committed late. This one is ordered after it.
            self._wait(lambda: self._operator.orca("secrets", "set", "barrier", stdin="x"), "the quorum commits")
            restore = self._wait(self._ended_restore, "the restore has ended on every node").get("restore")
            is_done = restore != previous and restore["phase"] == "done"
            self._history.note(f"the restore {'is done' if is_done else f'has changed nothing: {restore}'}")
            if is_reported_done and not is_done:
                self._history.violate(f"false success: {restore}")
            if is_done:
                self._replaced_release, self._uploads.release = self._uploads.release, release
            self.wait_for_release()
            if is_done:
                check(restore, began_at)
            return True

        if had_faults:
            self._operator.follow_up(judge)
        else:
            judge()

    def redeploy(self, _):
        """The files of the release that runs must still deploy, and leave a site that works."""
        self._deploy()

    def _status(self, host):
        return host.get(f"/v1/projects/{PRESS}/restore")

    def _ended_restore(self):
        replies = [self._status(host) for host in self._cluster.hosts]
        restores = [reply.get("restore") for reply in replies]
        has_ended = restores[0] is None or restores[0]["phase"] in {"done", "failed"}
        return all(replies) and restores.count(restores[0]) == len(restores) and has_ended and replies[0]

    def _deploy(self, **changes):
        self._uploads.release = self._uploads.release._replace(**changes)
        self._succeed("deploy", *self._uploads.check_out(self._operator.host), "--prune", *PATIENT)
        self._deployed_at = time.time()
        self.wait_for_release()

    def _set_secret(self, password):
        self._succeed("secrets", "set", f"{PRESS}/{SECRET}", stdin=password)

    def _succeed(self, *words, stdin=""):
        if not self._operator.orca(*words, stdin=stdin):
            self._history.violate(f"orca {' '.join(words)} failed without a fault")
        self._history.check()

    def _wait_for_uploads(self):
        self._wait(lambda: self._uploads.is_accepted_through(self._cluster.hosts), f"{PRESS} accepts uploads")

    def wait_for_release(self):
        """Wait, without a command, until the site runs its release and serves."""
        release, site = self._uploads.release, self._uploads.site

        def runs_release():
            found = [
                (int(replica.env["IMAGE_BUILD"]), replica.env["WORDPRESS_DB_PASSWORD"])
                for replica in site.replicas(release.web)
            ]
            return found == [(release.build, release.password)]

        self._wait(runs_release, f"{PRESS} runs {release}")
        site.replicas("db")
        self._wait_for_uploads()

    def _take_down(self, project):
        return self._operator.orca("down", project, "--volumes", "--yes", *PATIENT)

    def _is_gone(self, project):
        statuses = [host.get("/v1/status") for host in self._cluster.hosts]
        entries = (status.get(key, ()) for status in statuses for key in ("services", "project_copies", "failover"))
        return all(statuses) and all(entry["project"] != project for entry in itertools.chain(*entries))
