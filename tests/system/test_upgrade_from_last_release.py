"""A rolling upgrade from the last release, with a power cut halfway, while clients write to protected apps.

Isso has `failover` and a history, and Postgres has two standbys. The last release creates all of that, a Redis at a
held port, and a user's session and webhook.

Older releases create the same, and then stop all their daemons for the upgrade. The long run has 0.6.0. The nightly run
adds 0.5.0, which stores no variables, 0.4.0, which has no gate and knows its users only by name, and 0.3.0, which has
no journals, held ports or single sign-on.
"""

import contextlib
import select
import socket

import pytest

from orca.version import VERSION
from tests.support.apps.failover import (
    cut_off_from_daemons,
    cut_power_after_last_writes,
    failover_view,
    set_failover,
    wait_for_protection,
)
from tests.support.apps.images import push_app_image
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.sites import Comments
from tests.support.apps.writers import Redis
from tests.support.hosts.all_stop_upgrade import start_upgraded
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import WAIT_S
from tests.support.hosts.network import entered, socket_in
from tests.support.hosts.releases import (
    LAST_RELEASE,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    export_commit,
    working_tree,
)
from tests.support.hosts.replicated_postgres import SERVICE, Ledger
from tests.support.images import WEB_IMAGE
from tests.support.oidc.provider import (
    AUTHORIZATION_PATH,
    CLIENT_SECRET,
    installation,
    running_provider,
    session_request,
)

pytestmark = [pytest.mark.steps, pytest.mark.medium]
# pytest groups tests by the position of their parameter. If a release had another position in one of these lists, its
# steps would run out of order, and on a second cluster.
RELEASES_SINCE_0_4 = [
    LAST_RELEASE,
    pytest.param(RELEASE_0_6, marks=pytest.mark.long),
    pytest.param(RELEASE_0_5, marks=pytest.mark.nightly),
    pytest.param(RELEASE_0_4, marks=pytest.mark.nightly),
]
RELEASES = [*RELEASES_SINCE_0_4, pytest.param(RELEASE_0_3, marks=pytest.mark.nightly)]
only_since_0_4 = pytest.mark.parametrize("commit", RELEASES_SINCE_0_4, indirect=True)
only_rolling = pytest.mark.parametrize("commit", [LAST_RELEASE], indirect=True)
STORE = """services:
  store: { image: "redis:7", restart: always, ports: ["6379:6379"] }
"""
NOTES = f"""name: notes
services:
  web:
    image: {WEB_IMAGE}
    command: sleep 9999
    environment: ["KEY=${{KEY:-dev}}"]
    volumes: ["./data:/data"]
    stop_grace_period: 0s
"""


@pytest.fixture(scope="module", params=RELEASES)
def commit(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(commit):
    release = export_commit(commit)
    with running_cluster([current_docker()] * 3, release=release, has_registry=True, has_disks=True) as running:
        push_app_image(running.registry, "isso:0.14")
        yield running


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def comments(commit, cluster, neighbour):
    site = Comments(cluster)
    set_failover(site)
    if commit != RELEASE_0_3:
        site.edit("compose.yaml", "services:\n", STORE)
    site.install()
    return site


@pytest.fixture(scope="module")
def store(cluster):
    return Redis(cluster)


@pytest.fixture
def writes_to_held_port(commit, cluster, comments, store):
    """Write through every node during a step. Afterwards each node must take a write, and none may be lost."""
    hosts = [] if commit == RELEASE_0_3 else cluster.hosts
    with store.writing(hosts):
        yield
    for host in hosts:
        store.wait_for_write(host)
        assert store.lost(host) == set()


@pytest.fixture(scope="module")
def ledger(cluster):
    database = Ledger(cluster)
    database.deploy(**{"x-orca": {"postgres": {"standbys": 2}}})
    database.create_table()
    return database


@pytest.fixture(scope="module")
def before_deploy(comments):
    """The comments from before a deploy on the last release, which keeps a snapshot of them."""
    wait_for_protection(comments)
    for host in comments.cluster.hosts:
        assert comments.visitors.write_once(host)
    saved = set(comments.visitors.acknowledged)
    comments.prepare(2)
    comments.shell("orca deploy").good()
    return saved


@pytest.fixture(scope="module")
def session(cluster):
    """The token of a user who has signed in on the last release. The provider keeps running."""
    installation()
    with contextlib.ExitStack() as stack:
        with in_client_network(cluster):
            provider = stack.enter_context(running_provider([], cluster.client.address))

        host = cluster.hosts[0]
        host.path("provider.pem").write_text(provider.ca_pem)
        host.orca(*provider.set_arguments("provider.pem"), stdin=CLIENT_SECRET).good()
        host.orca("sso", "allow", "group:admins", "--role=admin").good()
        yield sign_in(cluster)


def in_client_network(cluster):
    return entered(f"/run/netns/{cluster.client.name}")


def sign_in(cluster):
    host = cluster.hosts[0]
    begun = host.ask(AUTHORIZATION_PATH)
    with in_client_network(cluster):
        request = session_request(begun, "admin")
    return host.post("/v1/sso/session", request)["token"]


def webhook_of(host):
    host.ask("/v1/sso?consistency=linearizable")  # The list of webhooks has no such option.
    (webhook,) = host.ask("/v1/webhooks")["webhooks"]
    return webhook


def runs_working_tree(host):
    return host.ask("/v1/node")["facts"]["version"] == VERSION


def has_journal(host):
    beside_pool = str(host.pool_file.parent)
    return bool(host.run("find", beside_pool, "-maxdepth", "1", "-name", "*.journal", "-size", "+0").good().out)


def upgrade(cluster, host, comments, ledger):
    """Upgrade one node, and assert that it disturbs no container, owner or primary."""
    containers = cluster.container_starts()
    epochs = (failover_view(comments)["epoch"], ledger.view()["epoch"])
    assert not runs_working_tree(host)

    with comments.visitors:
        host.install(working_tree())
        host.reload_daemon()
        cluster.wait_for_members()
        comments.check(2)
    ledger.check()

    assert runs_working_tree(host)
    assert cluster.container_starts() == containers
    assert (failover_view(comments)["epoch"], ledger.view()["epoch"]) == epochs
    wait_for_protection(comments)
    ledger.settle()


def upgrade_one_at_a_time(cluster, comments, ledger):
    # The owner goes first, so that it takes writes with an upgraded standby while a node can still go back.
    owner = wait_for_protection(comments)
    for host in (owner, *cluster.others(owner)):
        if not runs_working_tree(host):
            upgrade(cluster, host, comments, ledger)


def upgrade_all_at_once(cluster, comments, ledger):
    """Stop every daemon under writes, and assert that the upgrade disturbs no container, owner or primary."""
    owner, primary = wait_for_protection(comments), ledger.settle()
    containers = cluster.container_starts()

    with comments.visitors:
        comments.visitors.wait_for_writes()
        cluster.stop_daemons()
        start_upgraded(*cluster.hosts)
        cluster.wait_for_members()
        comments.visitors.wait_for_writes()
    comments.check_stored()
    ledger.check()

    assert all(map(runs_working_tree, cluster.hosts))
    assert wait_for_protection(comments) is owner
    assert ledger.settle() is primary
    assert cluster.container_starts() == containers


@pytest.mark.usefixtures("before_deploy")
def test_last_release_protects_both_apps(comments, ledger):
    with comments.visitors:
        comments.check(2)
    ledger.settle()
    ledger.check()


@only_since_0_4
@pytest.mark.oidc
def test_user_of_the_last_release_creates_a_webhook(cluster, comments, session):
    host = cluster.hosts[0]
    options = ("--domain", comments.domain, "--project", comments.name)
    host.orca("--token", session, "webhook", "create", "https://git.test/comments", *options).good()
    assert webhook_of(host)["created_by"] == "sso:admin@example.com"


def test_last_release_deploys_a_project_with_an_env_file_and_a_directory(cluster):
    laptop = cluster.workstation
    laptop.path("notes").mkdir()
    laptop.path("notes/compose.yaml").write_text(NOTES)
    laptop.run("sh", "-ec", "cd notes; git init -b main; git add .; git commit -m Notes; echo KEY=real >.env").good()
    cluster.orca("deploy", "notes")
    cluster.orca("exec", "notes/web", "--", "sh", "-c", "echo saved >/data/note")
    cluster.orca("stop", "notes/web")


@only_rolling
@pytest.mark.usefixtures("writes_to_held_port")
def test_upgrade_of_a_standby_replaces_no_container(cluster, comments, ledger):
    upgrade(cluster, cluster.others(wait_for_protection(comments))[0], comments, ledger)


@only_rolling
@pytest.mark.usefixtures("writes_to_held_port")
def test_power_cut_of_the_owner_among_both_releases_loses_no_acknowledged_write(cluster, comments, ledger, neighbour):
    owner = wait_for_protection(comments)
    if ledger.settle() is not owner:
        cluster.live[0].orca("switchover", SERVICE, "--to", owner.name).good()
    assert ledger.settle() is owner
    ledger.check()

    with comments.visitors:
        comments.visitors.wait_for_writes()
        cut_power_after_last_writes(cluster, owner, [comments])
        comments.visitors.wait_for_writes()
    comments.check_stored()
    ledger.check()
    neighbour.check()

    cluster.power_on(owner)
    assert wait_for_protection(comments) is not owner
    assert ledger.settle() is not owner
    cluster.ready_replicas(SERVICE)
    cluster.ready_replicas("ledger/client")
    neighbour.check()


@pytest.mark.usefixtures("writes_to_held_port")
def test_upgrade_of_the_remaining_nodes_loses_no_acknowledged_write(commit, cluster, comments, ledger):
    if commit == LAST_RELEASE:
        upgrade_one_at_a_time(cluster, comments, ledger)
    else:
        upgrade_all_at_once(cluster, comments, ledger)
    cluster.workstation.install(working_tree())

    with comments.visitors:
        wait_for(lambda: any(map(has_journal, cluster.hosts)), "a standby confirms from its journal")


@pytest.mark.long
def test_calls_of_containers_from_before_the_upgrade_wait_for_a_standby(cluster, comments):
    owner = wait_for_protection(comments)
    (container,) = owner.container_ids("comments/isso")
    with socket_in(f"/run/netns/{cluster.client.name}", socket.SOCK_DGRAM) as receiver:
        receiver.bind((cluster.client.address, 7000))
        write_and_call = f"touch /db/called; echo saved >/dev/udp/{cluster.client.address}/7000"
        with cut_off_from_daemons(cluster, owner):
            owner.docker("exec", container, "bash", "-ec", write_and_call)
            readable, _, _ = select.select([receiver], [], [], 2)

        assert readable == []
        receiver.settimeout(WAIT_S)
        assert receiver.recv(100) == b"saved\n"
    cluster.wait_for_members()


def test_history_of_the_last_release_is_restored_and_the_restore_is_undone(comments, before_deploy):
    everything = set(comments.visitors.acknowledged)
    assert before_deploy < everything

    comments.shell("orca restore comments --before-deploy --yes").good()

    assert comments.stored() == before_deploy
    assert comments.releases() == {1}

    comments.shell("orca restore comments --undo --yes").good()

    assert everything <= comments.stored()
    assert comments.releases() == {2}
    comments.check_integrity()


def test_first_deploy_after_the_upgrade_gives_the_containers_of_compose_and_the_next_keeps_them(cluster, comments):
    (before,) = cluster.ready_replicas("comments/isso")
    comments.shell("orca deploy").good()

    (after,) = cluster.ready_replicas("comments/isso")
    assert [replica.container["HostConfig"]["Init"] for replica in (before, after)] == [True, False]
    assert after.container["Config"]["Labels"]["com.docker.compose.service"] == "isso"
    assert set(comments.visitors.acknowledged) <= comments.stored()

    containers = cluster.container_starts()
    comments.shell("orca deploy").good()
    assert cluster.container_starts() == containers


@pytest.mark.long
def test_first_deploy_of_a_replicated_database_after_the_upgrade_keeps_its_rows(cluster, ledger):
    ledger.deploy()
    containers = cluster.container_starts()
    ledger.deploy()
    assert cluster.container_starts() == containers
    ledger.settle()
    ledger.check()


def test_push_finds_the_directory_and_uses_the_stored_variables_or_waits_for_them(commit, cluster):
    laptop = cluster.workstation
    push = ("git", "-C", "notes", "push", "orca::notes", "main")
    cluster.orca("start", "notes/web")

    if commit not in {LAST_RELEASE, RELEASE_0_6}:
        assert "has not stored: KEY; nothing was changed" in laptop.run(*push).err
        cluster.orca("deploy", "notes")
    laptop.run(*push).good()

    # The directory has the files that git lacks, so this shows that the push had all of them.
    containers = cluster.container_starts()
    cluster.orca("deploy", "notes")
    assert cluster.container_starts() == containers
    assert cluster.orca("exec", "notes/web", "--", "sh", "-c", "echo $KEY; cat /data/note").out == "real\nsaved\n"


@only_since_0_4
@pytest.mark.oidc
def test_session_and_webhook_still_work_and_belong_to_the_user_who_signs_in_again(cluster, session):
    host = cluster.hosts[0]
    host.orca("--token", session, "audit").good()

    sign_in(cluster)
    (user,) = host.ask("/v1/sso?consistency=linearizable")["users"]
    assert user["sessions"] == 2
    assert not webhook_of(host).get("is_disabled")

    host.orca("sso", "revoke", "admin@example.com").good()
    assert webhook_of(host)["is_disabled"]
    assert host.orca("--token", session, "audit").code == 7
