"""Following tags: what a check records, when an update is due, and which images stay refused."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.commands.base import SCHEMA
from consensus.state.commands.following import RecordTags, SkipImages
from consensus.state.queries.updates.following import new_images, updater_limit
from consensus.state.records.access import ApiTokenRecord
from consensus.state.records.updates import UpdateRecord
from node.runtime.image_identity import declared_version
from node.services.updates.announcements import announcements
from node.services.updates.following import policy
from node.services.updates.following.checker import TagChecker
from node.services.updates.following.versions import is_older
from node.services.updates.following.views import image_views
from node.workloads.images.tag_resolution import RegistryResult
from orca.errors import ImageNotFoundError, NotAvailableError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.images.pins import ImagePin, pin_of, with_pin
from orca.model.spec.service import ImageOrigin
from orca.model.updates.progress import UpdatePhase
from orca.model.updates.setting import UpdateMode, UpdateSetting
from tests.support.consensus.desired_state import Cluster, make_spec

HOUR = policy.HOUR_MS
DAY = 24 * HOUR
WEB = "default/web"


def pin(name, content=None, version=""):
    return ImagePin(digest=f"sha256:{name}", origin=ImageOrigin(fingerprint=content or name, version=version))


def spec(image="old", name="web", **setting):
    return with_pin(make_spec(name, f"{name}:1", updates=UpdateSetting(**setting)), pin(image))


class Project(Cluster):
    def __init__(self, *specs):
        super().__init__()
        self.state.schema = SCHEMA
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

    async def check(self, latest, known=(), pinned=None):
        """Check the tag, which refers to the pin or fails with the error `latest`. The registry has `known` too."""

        async def registry(query, **_):
            if isinstance(latest, Exception):
                raise latest
            digest = query.image.partition("@")[2] or latest.digest
            for image in (latest, *known):
                if image.digest == digest:
                    return RegistryResult(image)
            raise ImageNotFoundError("not found")

        async def find_pinned(*_):
            return pinned

        async def commit(command):
            assert not self.apply(command).error

        self.at_ms += HOUR
        proposer = SimpleNamespace(state=self.state, clock=SimpleNamespace(wall=lambda: self.at_ms), commit=commit)
        lookup = SimpleNamespace(registry=registry, pinned=find_pinned, remember=lambda *_: None)
        await TagChecker(proposer, lookup, dict).check("default")

    def news(self):
        return {(announced.at_ms, announced.text) for announced in announcements(self.state)}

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


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        ("1.9.0", "1.10.0"),
        ("v1.2.3", "1.2.4"),
        ("15", "16.1"),
        ("2.0.0-rc.2", "2.0.0-rc.10"),
        ("2.0.0-beta.9", "2.0.0-rc.1"),
        ("3.13.0a4", "3.13.0"),
        ("4.0.9-ls99", "4.0.9-ls140"),
        ("16.3-bookworm", "16.4-alpine"),
        ("1:11.4.2+maria", "1:11.4.3+maria"),
        ("version-1.2", "version-1.3"),
        ("20240901", "20241001"),
        ("RELEASE.2024-09-22T00-33-43Z", "RELEASE.2024-10-02T17-50-41Z"),
    ],
)
def test_versions_are_ordered_by_their_numbers(older, newer):
    assert is_older(older, newer)
    assert not is_older(newer, older)


@pytest.mark.parametrize(
    ("first", "second"),
    [("main", "1.0"), ("", "1.0"), ("3f2a1bc", "9e0d2aa"), ("sha-1234567", "sha-7654321"), ("1.2", "1.2.5")],
)
def test_names_and_hashes_have_no_order(first, second):
    assert not is_older(first, second)
    assert not is_older(second, first)


def test_version_is_not_that_of_the_base_image_or_any_text():
    ubuntu = {"org.opencontainers.image.ref.name": "ubuntu", "org.opencontainers.image.version": "24.04"}
    assert declared_version(ubuntu) == ""
    assert (
        declared_version({"org.opencontainers.image.title": "ubuntu", "org.opencontainers.image.version": "26.04"})
        == ""
    )
    assert declared_version(ubuntu | {"org.label-schema.version": "3.1"}) == "3.1"
    assert declared_version({"version": "1\nrun this"}) == ""


@pytest.mark.parametrize("is_in_pin", [True, False])
async def test_older_version_waits_for_the_user_and_gives_way_to_a_newer_one(is_in_pin):
    running = pin("old", version="1.10")
    project = Project(with_pin(spec(wait_s=0), running if is_in_pin else pin("old")))

    await project.check(pin("back", version="1.9"), known=[running])
    assert project.due_in() is None
    assert "(version 1.10 to 1.9); it is older, so only `orca updates apply default`" in project.text()
    assert WEB in new_images(project.state, "default")
    ((_, text),) = project.news()
    assert "web:1 has moved to an older image (version 1.10 to 1.9)" in text

    await project.check(pin("new", version="1.11"))
    assert project.due_in() == 0
    project.end_update(is_at_fault=True)
    assert "default/web: web:1 (version 1.10 to 1.11)" in str(project.news())


async def test_tag_that_returns_to_an_earlier_image_is_older_without_any_label():
    project = Project(spec("first", wait_s=0))
    project.put(spec("second", wait_s=0))
    await project.check(pin("first"))
    assert project.due_in() is None


async def test_checks_that_keep_failing_send_one_notice_for_the_project():
    project = Project(spec(), spec(name="db"))
    counts = []
    news = set()
    for _ in range(5):
        await project.check(NotAvailableError("no route"))
        news |= project.news()
        counts.append(len(news))
    assert counts == [0, 0, 1, 1, 1]
    assert "db:1 cannot be checked" in str(news)

    await project.check(pin("old"))
    assert not project.news()


LOCAL = ImagePin(digest="content:old", origin=ImageOrigin(fingerprint="old"))


@pytest.mark.parametrize("has_moved_already", [False, True])
async def test_pulled_image_with_a_local_pin_is_followed_once_its_registry_confirms_it(has_moved_already):
    project = Project(with_pin(spec(wait_s=0), LOCAL))
    await project.check(NotAvailableError("no route"))
    assert project.text() == "not checked: no route"

    if not has_moved_already:
        await project.check(pin("old"))
        assert project.text().startswith("unchanged")
    await project.check(pin("new"), pinned=pin("old") if has_moved_already else None)
    assert project.due_in() == 0


@pytest.mark.parametrize("latest", [pin("strangers"), ImageNotFoundError("not found")])
async def test_loaded_image_is_never_replaced_by_another_of_its_name(latest):
    project = Project(with_pin(spec(wait_s=0), LOCAL))
    for _ in range(4):
        await project.check(latest, pinned=LOCAL)
    assert project.text().startswith("not followed: its registry does not confirm")
    assert (project.due_in(), project.news()) == (None, set())
