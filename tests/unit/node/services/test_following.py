"""Following tags: what a check records, when an update is due, and which images stay refused."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.commands.following import RecordTags, SkipImages
from consensus.state.following_queries import new_images, updater_limit
from consensus.state.records import ApiTokenRecord
from consensus.state.update_records import UpdateRecord
from node.services.updates.announcements import announcements
from node.services.updates.following import policy
from node.services.updates.following.checker import TagChecker
from node.services.updates.following.views import image_views
from node.workloads.images.tag_resolution import RegistryResult
from orca.model.image_pin import ImagePin, pin_of, with_pin
from orca.model.roles_and_ca_states import ApiRole
from orca.model.spec import ImageOrigin
from orca.model.updates.progress import UpdatePhase
from orca.model.updates.setting import UpdateMode, UpdateSetting
from tests.support.consensus.desired_state import Cluster, make_spec

HOUR = policy.HOUR_MS
DAY = 24 * HOUR
WEB = "default/web"


def pin(name, content=None):
    return ImagePin(digest=f"sha256:{name}", origin=ImageOrigin(fingerprint=content or name))


def spec(image="old", name="web", **setting):
    return with_pin(make_spec(name, f"{name}:1", updates=UpdateSetting(**setting)), pin(image))


class Project(Cluster):
    def __init__(self, *specs):
        super().__init__()
        self.state.schema = 6
        self.at_ms = 100 * DAY
        self.put(*specs)

    def store(self, tags=None, **fields):
        assert not self.apply(RecordTags(at_ms=self.at_ms, project="default", tags=tags or {}, **fields)).error

    def see(self, image, service=WEB):
        running = self.record(service).spec
        followed = self.state.followed["default"]
        self.store(
            {service: policy.passed_check(followed, running, image, self.at_ms, is_new=image != pin_of(running))}
        )

    def due_in(self, doubted_ms=0):
        planned = policy.planned_update(self.state, "default", self.at_ms, doubted_ms)
        return None if planned is None else planned.due_at_ms - self.at_ms

    def text(self):
        return image_views(self.state, "default", None, "", self.at_ms)[0].text

    def end_update(self, *, is_at_fault):
        self.state.updates["default"] = UpdateRecord(
            id=f"u{self.index}",
            project="default",
            actor="ann",
            phase=UpdatePhase.UNDONE,
            began_at_ms=self.at_ms,
            phase_at_ms=self.at_ms,
            preview="copy",
            check=(),
            downtime_s=60,
            has_data=True,
            images={WEB: "sha256:new"},
            is_images_only=True,
            failure="it crashed",
            is_release_at_fault=is_at_fault,
        )
        self.store()


def test_tag_is_checked_daily_also_after_the_clock_was_set_back():
    project = Project(spec())
    assert policy.needs_check(project.state, "default", project.at_ms)
    project.see(pin("old"))
    for later_ms, is_due in ((DAY - 1, False), (DAY, True), (-DAY, True)):
        assert policy.needs_check(project.state, "default", project.at_ms + later_ms) is is_due


def test_local_digest_named_and_stopped_services_are_not_checked():
    local = with_pin(spec(name="built"), ImagePin(digest="content:a"))
    exact = with_pin(make_spec("exact", f"web@sha256:{'a' * 64}", updates=UpdateSetting()), pin("a" * 64))
    project = Project(spec(), local, exact)
    project.stop(WEB)
    assert not policy.needs_check(project.state, "default", project.at_ms)


def test_images_wait_from_first_sight_and_for_each_other():
    project = Project(spec(), spec(name="db"), spec(name="mail", mode=UpdateMode.NOTIFY))
    project.see(pin("new"))
    project.at_ms += DAY
    project.see(pin("other-list", content="new"))
    project.see(pin("mail"), "default/mail")
    assert project.due_in() == 2 * DAY
    assert project.due_in(doubted_ms=DAY) == 3 * DAY

    project.see(pin("db"), "default/db")
    assert project.due_in() == 3 * DAY


def test_tag_that_moves_daily_is_applied_with_an_image_that_has_waited():
    project = Project(spec())
    for day in range(6):
        project.see(pin(f"day{day}"))
        assert project.due_in() > 0
        project.at_ms += DAY
    assert project.due_in() == 0
    assert new_images(project.state, "default")[WEB].pin == pin("day3")


def test_withdrawn_image_is_not_applied():
    project = Project(spec(wait_s=0))
    project.see(pin("new"))
    project.store({WEB: policy.failed_check(project.state, project.record().spec, "not found", project.at_ms)})
    assert project.due_in() is None
    project.see(pin("old"))
    assert not new_images(project.state, "default")


@pytest.mark.parametrize(("hour", "due_in_hours"), [(0, 3), (3, 0), (3.5, 0), (4, 23)])
def test_update_begins_only_in_its_window(hour, due_in_hours):
    project = Project(spec(wait_s=0, at="0 3 * * *"))
    project.see(pin("new"))
    project.at_ms += int(hour * HOUR)
    assert project.due_in() == due_in_hours * HOUR


@pytest.mark.parametrize("reason", ["it crashed", "it was rolled back", "skipped by ann"])
def test_refused_image_is_not_tried_again_but_the_next_is(reason):
    project = Project(spec(wait_s=0))
    project.see(pin("new"))
    if reason == "it crashed":
        project.end_update(is_at_fault=True)
    elif reason == "it was rolled back":
        project.put(spec("new", wait_s=0))
        project.roll_back(WEB, 1)
    else:
        project.apply(SkipImages(request_id="skip", at_ms=project.at_ms, actor="ann", project="default"))

    project.see(pin("other-list", content="new"))
    assert (project.due_in(), project.text()) == (None, f"refused: {reason}")
    project.see(pin("fixed"))
    assert project.due_in() == 0


def test_setbacks_lengthen_the_pause_until_a_user_checks():
    project = Project(spec(wait_s=0))
    project.see(pin("new"))
    project.store(setback="no memory")
    assert project.due_in() == HOUR
    project.end_update(is_at_fault=False)
    project.see(pin("new"))
    assert project.due_in() == 6 * HOUR
    project.store(is_requested=True)
    assert project.due_in() == 0


def test_rollback_keeps_the_setting_and_the_record_ends_with_it():
    project = Project(replace(spec(), updates=None))
    project.put(spec("new"))
    project.roll_back(WEB, 1)
    assert project.record().spec == spec()
    project.put(replace(spec(), updates=None))
    assert not project.state.followed
    project.put(spec())
    project.remove(WEB)
    assert not project.state.followed


def test_updates_stop_with_their_token_until_the_next_deploy():
    project = Project()
    token = ApiTokenRecord(
        id="t1", name="ci", secret_hash=bytes(32), role=ApiRole.DEPLOYER, created_at_ms=0, created_by="ann"
    )
    project.state.api_tokens = {"t1": replace(token, projects=("default",))}
    project.put(spec(), actor="token:ci")
    project.put(spec("new"))
    assert updater_limit(project.state, "default", project.at_ms) == ("default",)

    for tokens in ({}, {"t2": replace(token, id="t2")}, {"t1": replace(token, expires_at_ms=1)}):
        project.state.api_tokens = tokens
        assert "token:ci turned them on and has lost access" in project.text()
    project.put(spec("new"))
    assert updater_limit(project.state, "default", project.at_ms) == ()


@pytest.mark.parametrize(("changed", "is_pending"), [("linux/arm64", True), ("linux/s390x", False)])
async def test_mixed_cluster_compares_each_of_its_platforms(changed, is_pending):
    project = Project(spec())

    async def registry(query, *, platform, depth=None):
        name = query.image.partition("@sha256:")[2] or "new"
        return RegistryResult(pin(name, content=name if platform == changed else "old"))

    async def commit(command):
        project.apply(command)

    proposer = SimpleNamespace(state=project.state, clock=SimpleNamespace(wall=lambda: project.at_ms), commit=commit)
    nodes = [SimpleNamespace(architecture=machine, is_witness=False) for machine in ("x86_64", "aarch64")]
    await TagChecker(proposer, SimpleNamespace(registry=registry), lambda: dict(enumerate(nodes))).check("default")
    assert bool(new_images(project.state, "default")) is is_pending


def test_notify_announces_each_image_once_and_applies_none():
    project = Project(spec(mode=UpdateMode.NOTIFY, wait_s=0))
    news = set()
    for image in ("old", "new", "new", "newer"):
        project.at_ms += DAY
        project.see(pin(image))
        news.update((announced.topic, announced.at_ms) for announced in announcements(project.state))
    assert len(news) == 2
    assert project.due_in() is None
