"""The services of a deploy wait for its migration together, and go back together."""

import random

import pytest
from msgspec.structs import replace

from consensus.state.commands import RollbackService
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR
from consensus.state.queries.services.releases import suggested_rollback
from node.services.cron.schedule_policy import decide
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import JobSpec
from orca.model.spec.service import (
    DependencyCondition,
    DependencySpec,
    RestartPolicy,
    RestartSpec,
    RouteSpec,
    ScheduleSpec,
)
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.state.command_builders import done, refused
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes, volumes

MIGRATE = JobSpec(command=("migrate",))
ONCE = RestartSpec(policy=RestartPolicy.NEVER)


class Project(ThreeNodes):
    """A bad image may name its service, as in `web-before app:2`. `started` lists every placement in that form."""

    started = ()

    def describe(self, allocation):
        spec = self.state.spec_of(allocation)
        return f"{spec.name} {spec.source.image}"

    def is_bad(self, one):
        return self.describe(one) in self.bad_images

    def think(self):
        has_planned = super().think()
        self.started += tuple(map(self.describe, self.placed()))
        return has_planned

    def releases(self, names="web worker proxy cache"):
        """Return the tag that each service runs, or - if it runs nothing."""
        return "".join("/".join({image[-1] for image in self.images(name)}) or "-" for name in names.split())

    def undo(self, error=""):
        fields = {"project": "default", "release": self.state.releases["default"].number}
        result = refused(self, error, RollbackProject, **fields) if error else done(self, RollbackProject, **fields)
        self.settle()
        return result


def needs(*names, condition=DependencyCondition.HEALTHY):
    return tuple(DependencySpec(service=name, condition=condition) for name in names)


def release(number, before=MIGRATE, **deploy):
    """The worker shares the image of `web`, the proxy depends on it, and the cache does neither."""
    return (
        make_spec("web", f"app:{number}", deploy={"before": before, **deploy}),
        make_spec("worker", f"app:{number}", mounts=volumes("media")),
        make_spec("proxy", f"proxy:{number}", depends_on=needs("web", condition=DependencyCondition.STARTED)),
        make_spec("cache", f"cache:{number}"),
    )


def failing(*bad, first=None):
    project = Project.running(*(first or release(1)))
    project.bad_images.update(bad)
    project.started = ()
    return project


def test_followers_start_after_the_migration():
    project = failing()
    project.put(*release(2))
    project.think_all()
    assert set(project.started) == {"web-before app:2", "cache cache:2"}
    project.settle()
    assert project.releases() == "2222"


@pytest.mark.parametrize("auto_rollback", [False, True])
def test_failed_migration_touches_no_follower_however_often_it_is_repeated(auto_rollback):
    project = failing("web-before app:2")
    specs = (*release(2, auto_rollback=auto_rollback), make_spec("added", "app:2"))
    for _ in range(3):
        project.deploy(*specs)
        assert set(project.started) == {"web-before app:2", "cache cache:2"}
        assert project.releases() == "1112"
        assert project.record("default/worker").rollout.state.value == ("completed" if auto_rollback else "failed")
    project.bad_images.clear()
    project.deploy(*specs)
    assert project.releases("web worker proxy added") == "2222"


def test_images_from_one_build_context_wait_together():
    project = failing("web-before app:2")
    project.deploy(*release(2), build_contexts={"default/web": ("source",), "default/cache": ("own", "source")})
    assert project.releases() == "1111"


def test_held_follower_stays_held_until_the_migration_is_repeated():
    project = failing("web-before app:2")
    project.deploy(*release(2))
    for action in (project.restart, project.stop, project.start):
        action("default/proxy")
        project.settle()
        assert "proxy proxy:2" not in project.started
    project.bad_images.clear()
    project.restart("default/web")
    project.settle()
    assert project.releases() == "2222"


def test_held_follower_fails_over_on_its_old_revision():
    project = failing("web-before app:2")
    project.deploy(*release(2))
    project.power_off(*project.hosts("proxy"))
    project.run_for(30)
    assert project.releases("web proxy") == "11"


@pytest.mark.parametrize("ending", ["timeout", "stop", "remove", "rollback"])
def test_followers_fail_when_the_migration_is_given_up(ending):
    project = failing()
    project.put(*release(2, before_timeout_s=5))
    project.think_all()
    match ending:
        case "timeout":
            project.at_ms += 6000
        case "stop":
            project.stop("default/web-before")
        case "remove":
            project.remove("default/web")
        case "rollback":
            done(project, RollbackService, service="default/web", to=1)
    project.think_all()
    project.settle()
    assert project.releases("worker") == "1"
    assert project.record("default/worker").rollout.state is RolloutState.FAILED


def test_follower_that_is_edited_during_the_migration_keeps_waiting():
    project = failing("web-before app:2")
    project.put(*release(2))
    project.think_all()
    project.deploy(replace(release(2)[1], env={"A": "b"}))
    assert project.releases("worker") == "1"


def test_dependency_with_the_same_image_serves_the_migration_on_its_old_revision():
    def specs(number):
        web, worker, *_ = release(number)
        return replace(web, depends_on=needs("worker")), worker

    project = failing("web-before app:2", first=specs(1))
    project.deploy(*specs(2))
    assert (project.started, project.releases("web worker")) == (("web-before app:2",), "11")


@pytest.mark.parametrize("bad", ["web-before app:2", "api-before app:2"])
def test_follower_waits_for_every_migration(bad):
    project = failing(bad)
    project.deploy(*release(2), make_spec("api", "app:2", deploy={"before": MIGRATE}))
    assert project.releases("web worker api") == "11-"


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(40))
def test_no_combination_of_images_migrations_and_dependencies_waits_for_itself(seed):
    project, names = Project.running(), "abcdef"
    for number in (1, 2):
        rng = random.Random(seed)
        specs = [
            make_spec(
                name,
                f"{rng.choice('xy')}:{number}",
                depends_on=needs(*(other for other in names[:index] if rng.random() < 0.3)),
                deploy={"before": rng.choice([None, MIGRATE])},
            )
            for index, name in enumerate(names)
        ]
        project.deploy(*rng.sample(specs, len(specs)))
        assert project.releases(" ".join(names)) == str(number) * len(names)


def test_schedule_runs_the_old_release_while_the_new_one_is_held():
    def specs(number):
        return *release(number), make_spec("report", f"app:{number}", schedule=ScheduleSpec(cron="* * * * *"))

    project = failing("web-before app:2", first=specs(1))
    for number, expected in ((2, "app:1"), (3, "app:3")):
        project.deploy(*specs(number))
        due_ms = (project.at_ms // 60_000 + 2) * 60_000
        assert decide(project.state, {}, project.record("default/report"), due_ms).start.source.image == expected


@pytest.mark.parametrize("before", [MIGRATE, None])
def test_automatic_rollback_takes_followers_along(before):
    project = failing("web app:2")
    project.deploy(*release(2, before, auto_rollback=True), make_spec("added", "app:2"))
    assert "worker app:2" in project.started
    assert project.releases("web worker proxy cache added") == "1112-"
    project.undo()
    assert project.releases() == "1111"


@pytest.mark.parametrize(("actor", "expected"), [(REMEDIATION_ACTOR, "1112"), ("operator", "1222")])
def test_rollback_of_one_service_takes_followers_along_only_if_it_is_automatic(actor, expected):
    project = failing()
    project.deploy(*release(2))
    done(project, RollbackService, service="default/web", to=1, actor=actor)
    project.settle()
    assert project.releases() == expected


def test_project_rollback_undoes_only_the_last_deploy_and_can_be_undone():
    project = failing()
    project.deploy(*release(2))
    project.deploy(*release(3)[:3], release(2)[3], make_spec("added", "other:3"))
    project.restart("default/worker")
    project.settle()
    for expected in ("2222-", "33323", "2222-"):
        project.undo()
        assert project.releases("web worker proxy cache added") == expected
    assert [job for job in project.started if "before" in job] == ["web-before app:2", "web-before app:3"]


@pytest.mark.parametrize("bad", ["web app:2", "web-before app:2"])
def test_project_rollback_undoes_every_attempt_and_never_returns_to_a_failed_release(bad):
    project = failing(bad)
    for _ in range(2):
        project.deploy(*release(2)[:3])
    project.undo()
    assert project.releases() == "1111"
    assert "nothing left to undo" in project.undo("conflict")


def test_project_rollback_gives_a_domain_back():
    routes = (RouteSpec(domain="shop.test"),)
    project = Project.running(make_spec(routes=routes))
    project.deploy(make_spec(), make_spec("proxy", "proxy:2", routes=routes))
    for owner, expected in (("default/web", "1-"), ("default/proxy", "12")):
        project.undo()
        assert [record.id for record in project.state.services.values() if record.spec.routes] == [owner]
        assert project.releases("web proxy") == expected


def test_project_rollback_repeats_no_one_shot_and_starts_no_stopped_service():
    project = failing(first=(*release(1), make_spec("seed", "app:1", restart=ONCE)))
    project.deploy(*release(2), make_spec("seed", "app:2", restart=ONCE))
    project.stop("default/cache")
    project.undo()
    assert project.releases() == "111-"
    assert "seed app:1" not in project.started


def test_project_rollback_that_cannot_be_whole_changes_nothing():
    project = failing()
    assert "no earlier deploy" in project.undo("not_found")
    project.deploy(*release(2)[:3], prune=("default",))
    assert "removed cache" in project.undo("conflict")
    project.deploy(*release(3))
    assert "meanwhile" in refused(project, "conflict", RollbackProject, project="default", release=2)
    assert "no project" in refused(project, "not_found", RollbackProject, project="other", release=0)


@pytest.mark.parametrize(("auto_rollback", "expected"), [(False, "orca rollback default/"), (True, None)])
def test_suggested_rollback_neither_mixes_releases_nor_repeats_a_migration(auto_rollback, expected):
    project = failing("web-before app:2")
    project.put(*release(2, auto_rollback=auto_rollback))
    project.settle()
    fixes = [suggested_rollback(project.state, f"default/{name}") for name in ("web-before", "web", "cache")]
    assert [fix and fix.command for fix in fixes] == [expected, expected, "orca rollback cache"]


def test_project_rollback_takes_no_volume_away():
    project = failing()
    project.deploy(*release(2)[:3], make_spec("cache", "cache:1", mounts=volumes("data")))
    assert "cache would lose a volume" in project.undo("conflict")
