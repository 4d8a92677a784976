"""The log and the snapshots of a release open whole, lead to the same state, and can be continued."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import decode_command
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.commands.updates import ReportUpdate
from consensus.state.queries.access.sso_access import access_of
from consensus.state.queries.updates.following import new_images, updater_limit
from consensus.state.queries.updates.status import checkpoint_of, is_rehearsal, is_shut, running_update
from consensus.state.queries.witnesses import relies_on_witness, witnesses
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.app_data.volumes.project_directories import DirectoryFinder
from node.cluster.secrets.project_variables import VariableStore
from orca.model.failover.reports import SnapshotId
from orca.model.images.pins import ImagePin, pin_of
from orca.model.sources.directories import DirectoriesRequest, RelativeDirectory
from orca.model.sources.sent_files import files_labels
from tests.recorded.recordings import READERS, covers, load, meaning
from tests.recorded.state_fields import stored_fields
from tests.recorded.state_log import DIRECTORY, PLAIN_VAULT

STATE = Path(__file__).parent / "state"
LOGS = {path.stem: load(path) for path in sorted(STATE.glob("*.json"))}


@pytest.fixture(params=LOGS)
def log(request):
    return LOGS[request.param]


def releases_with(snapshot):
    return [release for release, log in LOGS.items() if ("state", snapshot) in log]


def state_of(release, snapshot):
    return decode_snapshot(LOGS[release]["state", snapshot].content)


def digest(number):
    return "sha256:" + str(number) * 64


def replay(state, pieces):
    """Apply the commands among `pieces`, and compare the state with each snapshot among them."""
    for piece in pieces:
        if piece.kind == "state":
            assert state == decode_snapshot(piece.content), f"the state differs at the snapshot {piece.name!r}"
            continue
        index = int(piece.name.split()[0])
        outcome = apply(state, index, decode_command(piece.content))
        assert not outcome.error, f"{piece.name}: {outcome.message}"
        state.check_invariants()


def test_commands_and_snapshots_mean_what_they_meant(log):
    for piece in log.values():
        assert covers(meaning(READERS[piece.kind](piece.content)), piece.means), piece.name


def test_log_leads_to_the_state_that_the_release_reached(log):
    """In a cluster that is being upgraded, both releases apply the same log and must not diverge."""
    founded = log.get(("state", "founded"))  # the earlier logs begin at the first schema
    replay(ClusterState() if founded is None else decode_snapshot(founded.content), log.values())


@pytest.mark.parametrize(
    ("release", "name"),
    [
        (release, name)
        for name in ("restoring", "previewing", "rehearsing", "updating")
        for release in releases_with(name)
    ],
)
def test_log_continues_from_a_snapshot(release, name):
    log = LOGS[release]
    snapshot = log["state", name]
    pieces = list(log.values())
    state = decode_snapshot(snapshot.content)

    replay(state, pieces[pieces.index(snapshot) + 1 :])

    assert decode_snapshot(encode_snapshot(state)) == decode_snapshot(pieces[-1].content)


def test_restore_in_progress_still_has_its_sources_and_the_data_to_go_back_to(log):
    restore = decode_snapshot(log["state", "restoring"].content).restores["shop"]
    from_pool, from_wal = restore.pending
    assert restore.phase.value == "replacing"
    assert (from_pool.volume, from_pool.snapshot) == ("shop/data", SnapshotId(1, 4))
    assert (from_wal.volume, from_wal.part, from_wal.wal) == ("shop/db", "p1", "w1")
    assert [source.volume for source in restore.kept] == ["shop/data", "shop/db"]


def test_preview_still_has_its_data_and_its_source_can_undo_a_restore(log):
    state = decode_snapshot(log["state", "previewing"].content)
    preview = state.project_copies["pr"]
    assert (preview.source, preview.has_data, preview.volumes) == ("shop", True, ("pr/data",))
    assert preview.pool_node == state.failover["shop"].owner

    (replaced,) = state.restores["shop"].replaced
    assert [source.volume for source in replaced.sources] == ["shop/data", "shop/db"]


def test_group_still_knows_its_takeover_and_the_data_that_was_set_aside(log):
    state = decode_snapshot(log["state", "taken over"].content)
    group = state.failover["shop"]
    (aside,) = [leftover for leftover in state.leftovers.values() if leftover.transfer == "aside1"]
    assert group.owner != aside.node
    assert (len(group.ancestors), group.takeover.is_planned) == (2, False)
    assert group.takeover.failed_at_ms == group.takeover.data_at_ms + 9000
    assert (group.settings.history.keep_s, group.hold.timeout_s) == (7200, 20)


@pytest.mark.parametrize("release", releases_with("signed in"))
def test_users_still_have_their_sessions_webhooks_and_tokens(release):
    state = state_of(release, "signed in")
    sessions = [token for token in state.api_tokens.values() if token.user]
    assert [session.role.value for session in sessions] == ["admin", "deployer", "viewer", "admin"]
    for session in sessions:
        assert access_of(state, session.user) == (session.role, session.projects)

    assert {hook.id for hook in state.webhooks.values() if not hook.is_disabled} == {"admin", "deployer"}
    assert state.webhooks["deployer"].created_by == "sso:dev~d4735e3a265e"
    assert state.api_tokens["apiadmin"].created_by == "sso:admin@example.com"
    assert state.join_tokens["joinadmin"].created_by == "sso:admin@example.com"


@pytest.mark.parametrize("release", releases_with("rehearsing"))
def test_rehearsal_still_has_its_preview_and_baseline_and_leaves_production_alone(release):
    state = state_of(release, "rehearsing")
    update = running_update(state, "shop")
    assert update.phase.value == "rehearsing"
    assert is_rehearsal(state, update.preview)
    assert (update.check, update.downtime_s) == (("/", "/login"), 120)
    assert update.baseline.pages["shop.example/"].status == 200
    assert update.baseline.databases["shop.sqlite"].filled_tables == ("orders",)
    assert [pin_of(revision.spec).digest for revision in update.pending_revisions] == [digest(3)]

    assert not is_shut(state, "shop")
    assert pin_of(state.services["shop/web"].spec).digest == digest(1)


@pytest.mark.parametrize("release", releases_with("updating"))
def test_update_in_progress_still_keeps_clients_out_and_can_go_back_to_its_checkpoint(release):
    state = state_of(release, "updating")
    update = running_update(state, "shop")
    assert update.phase.value == "applying"
    assert is_shut(state, "shop")
    assert pin_of(state.services["shop/web"].spec).digest == digest(3)

    failure = ReportUpdate(at_ms=update.phase_at_ms, project="shop", update=update.id, phase=update.phase, failure="no")
    assert not apply(state, state.revision + 1, failure).error

    # A client that got in now would lose its writes when the data is put back.
    assert is_shut(state, "shop")
    checkpoint = checkpoint_of(state, update)
    assert checkpoint.phase.value == "reverting"
    assert [(source.volume, source.snapshot) for source in checkpoint.pending] == [("shop/data", SnapshotId(9, 9))]
    revisions = {revision.revision: revision.spec for revision in state.services["shop/web"].revisions}
    assert pin_of(revisions[checkpoint.before["shop/web"].revision]).digest == digest(1)


@pytest.mark.parametrize("release", releases_with("rehearsing"))
def test_followed_tag_still_has_its_schedule_its_new_image_and_the_right_to_deploy(release):
    state = state_of(release, "rehearsing")
    setting = state.services["shop/web"].spec.updates
    assert (setting.mode.value, setting.at, setting.wait_s) == ("auto", "0 4 * * *", 3600)

    image = new_images(state, "shop")["shop/web"]
    assert image.pin.digest == digest(3)
    assert updater_limit(state, "shop", image.seen_at_ms) == ()


@pytest.mark.parametrize("release", releases_with("updating"))
def test_skipped_and_failed_images_stay_refused_and_the_last_update_can_be_undone(release):
    state = state_of(release, "taken over")
    refusals = [state.followed["shop"].refusal(ImagePin(digest=digest(number))) for number in (2, 3, 4)]
    assert refusals == ["skipped by ann", "/login responds with 500", ""]
    assert pin_of(state.services["shop/web"].spec).digest == digest(4)
    assert not new_images(state, "shop")
    assert not is_shut(state, "shop")

    (replaced,) = state.restores["shop"].replaced
    assert replaced.is_checkpoint
    assert [source.volume for source in replaced.sources] == ["shop/data"]


@pytest.mark.parametrize("release", releases_with("beside a witness"))
def test_witness_still_stands_in_for_a_server_and_the_owner_goes_on_alone(release):
    state = state_of(release, "beside a witness")
    assert witnesses(state) == ["n-w"]
    assert relies_on_witness(state)

    group = state.failover["shop"]
    assert "n-w" not in group.members
    assert group.alone_since_ms > group.takeover.at_ms
    # A former standby that still counted could be elected without the owner's later writes.
    assert (group.synchronous, group.guarantors) == ((), ())


def variables_of(state, project):
    return VariableStore(SimpleNamespace(state=state), PLAIN_VAULT).read(project, is_masked=False).variables


@pytest.mark.parametrize("release", releases_with("deployed from sources"))
def test_project_still_has_its_variables_and_a_rollback_brings_the_earlier_ones_back(release):
    state = state_of(release, "deployed from sources")
    variables = variables_of(state, "blog")
    assert (variables.environment, variables.is_complete) == ({"TAG": "2"}, True)
    assert [(line.name, line.template, line.kind.value) for line in variables.files[".env"]] == [
        ("PASSWORD", "$${second}", "own"),
        ("TITLE", None, "committed"),
        ("DEBUG", None, "removed"),
    ]

    stamp = {"request_id": "back", "at_ms": state.services["blog/web"].updated_at_ms, "actor": "ann"}
    rollback = RollbackProject(project="blog", release=state.releases["blog"].number, **stamp)
    assert not apply(state, state.revision + 1, rollback).error
    assert variables_of(state, "blog").files[".env"][0].template == "first"


@pytest.mark.parametrize("release", releases_with("deployed from sources"))
def test_another_checkout_still_finds_the_directory_of_the_project(release):
    state = state_of(release, "deployed from sources")
    wanted = RelativeDirectory(relative="./uploads", local="/home/other/blog/uploads", mounts=())
    finder = DirectoryFinder(state, "blog", "/var/lib/orca-projects", DirectoriesRequest(directories=(wanted,)))

    (directory,) = finder.find({})
    assert (directory.path, directory.is_new, directory.seed) == (DIRECTORY, False, digest(5))


@pytest.mark.parametrize("release", releases_with("deployed from sources"))
def test_poll_still_knows_what_it_deployed_and_what_failed(release):
    hook = state_of(release, "deployed from sources").webhooks["poll"]
    assert (hook.directory, hook.poll_s) == ("blog", 300)
    assert (hook.commit, hook.head) == ("a" * 40, "b" * 40)
    assert (hook.error, hook.fetch_error) == ("no image", "the host does not respond")


@pytest.mark.parametrize("release", releases_with("remembered"))
def test_project_still_remembers_its_options_its_untracked_files_and_its_checkout(release):
    variables = variables_of(state_of(release, "remembered"), "wiki")
    choices = variables.choices
    assert (choices.files, choices.directory) == (("compose.yaml", "prod.yaml"), "deploy")
    assert (choices.profiles, choices.replaced_name) == (("jobs",), "w")

    assert variables.variable_files == ("prod.env",)
    assert [line.template for line in variables.remembered_lines("prod.env")] == ["sent"]
    assert [line.template for _, line in variables.lines_by_hand()] == ["set"]

    key = variables.contents["tls.key"]
    assert (key.content, key.mode, key.owner, key.is_ignored) == (b"private", 0o600, (70, 70), True)
    assert variables.tracked["app.env"]["TITLE"].editor == "laptop"
    assert (variables.senders, variables.first_checkout) == ({"tls.key": ("laptop",)}, "laptop")


@pytest.mark.parametrize("release", releases_with("remembered"))
def test_stopped_service_still_knows_its_tracked_files_its_open_port_and_the_node_with_its_own_files(release):
    state = state_of(release, "remembered")
    record = state.services["wiki/web"]
    assert files_labels(record.spec)["/pages"].blob == digest(6)
    assert state.data_settings_of("wiki/web").open_ports == (8080,)
    assert record.former_nodes.nodes == ("n-a",)


@pytest.mark.parametrize("release", LOGS)
def test_released_schema_is_closed(release):
    """A node stops at a field that it does not know, so an addition needs the next schema."""
    released = set((STATE / f"{release}-fields.txt").read_text().splitlines())
    released_schema = LOGS[release]["state", "taken over"].means["schema"]
    present = stored_fields()

    assert not released - present, "a stored field, default or enum value has changed"
    if released_schema == SCHEMA:
        assert not present - released, f"schema {SCHEMA} is released; raise SCHEMA and gate the addition"
