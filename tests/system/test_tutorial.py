"""The tutorial's own commands, from a laptop against fresh servers, and then upgrades and the installer's faults."""

import contextlib
import os
import pty
import re
import select
import shlex
import shutil
import ssl
import subprocess
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import psutil
import pytest

from orca.weights.download import import_folder
from tests.support.apps.failover import wait_for_protection
from tests.support.apps.images import push_app_image
from tests.support.bundles import build_executable, engine_archive
from tests.support.commands import Finished
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.host import HOME, INSTALLATION, WAIT_S
from tests.support.hosts.network import entered
from tests.support.hosts.releases import LAST_RELEASE, PACKAGES, RELEASE_0_1, export_commit, export_file
from tests.support.hosts.servers import PASSWORD, USER, fresh_servers, running_python
from tests.support.hosts.writer import Writer
from tests.support.http_client import request
from tests.support.images import ensure_image
from tests.support.knot import ZONE, needs_knot, running_knot
from tests.support.llama_model import INSTALLED_MODEL, TinyModel
from tests.support.pebble import running_pebble
from tests.support.s3_server import CREDENTIALS, needs_s3, running_s3
from tests.support.wheels import node_wheels
from tests.system.guestbook import APP, CACHE, DB, WEB
from tests.system.systemd_host import why_no_systemd_host
from tests.system.team_sign_in import DASHBOARD_DOMAIN, Teammate, manual
from tests.unit.docs.pages import DOCS, blocks, section

pytestmark = [
    pytest.mark.steps,
    pytest.mark.pebble,
    pytest.mark.browser,
    pytest.mark.oidc,
    needs_s3,
    needs_knot,
    pytest.mark.skipif(bool(why_no_systemd_host()), reason=why_no_systemd_host()),
    pytest.mark.skipif(not (shutil.which("sshd") and shutil.which("sudo")), reason="needs sshd and sudo"),
]

DOMAIN = f"guestbook.{ZONE}"
COMMENTS_DOMAIN = f"comments.{ZONE}"
COMMENTS = f"{HOME}/comments"
ISSO = "isso:0.14"
REPOSITORY = "s3:s3.us-east-1.amazonaws.com/acme/orca"
HAND_PYTHON = "/opt/orca/.venv/bin/python"
CLIENT = os.environ.get("ORCA_TEST_CLIENT", "clone")
"""How the laptop gets Orca: from a `clone`, from a `git` URL, or as the executable `file`."""
ANSWERS = {
    "Install the model now? [y/N] ": "",
    "[y/N] ": "y",
    f"password for {USER}@n1: ": PASSWORD,
    f"password for {USER}@n3: ": PASSWORD,
}
"""The first prompt that fits gets its answer."""
STARTING = '    notifier().status("Starting")\n'
FAULTS = """\
    assert not Path("/etc/crash").exists(), "a bug in the new release"
    if Path("/etc/lose-docker").exists():
        os.environ["DOCKER_HOST"] = "unix:///run/missing.sock"
"""
"""The second build differs from the first by these lines."""


@pytest.fixture(scope="module")
def machines():
    """With disks, the pools' reserved space takes no memory, and a power cut loses what was not synced."""
    with fresh_servers(3, has_disks=True, has_parts=False) as made:
        yield made


@pytest.fixture(scope="module")
def cluster(machines):
    return machines[1]


@pytest.fixture(scope="module")
def laptop(machines):
    made = machines[0]
    if CLIENT == "file":
        build_executable(made.path(f"{HOME}/.local/bin/orca"))
        return made

    install = blocks(section((DOCS / "getting-started.md").read_text(), "Install"), "sh")[0]
    if CLIENT == "git":
        commit = "printf '__pycache__\\n' >.gitignore; git init -q; git add .; git commit -qm Orca"
        install = f"{commit}\n{install.replace(' .', f' git+file://{INSTALLATION}')}"
    in_terminal(made, install, INSTALLATION).good()
    return made


@pytest.fixture(scope="module")
def knot(cluster, tmp_path_factory):
    network = partial(entered, f"/run/netns/{cluster.client.name}")
    with running_knot(tmp_path_factory.mktemp("dns"), host=cluster.client.address, network=network) as server:
        yield server


@pytest.fixture(scope="module")
def pebble(cluster, laptop, knot, tmp_path_factory):
    with contextlib.ExitStack() as stack:
        with entered(f"/run/netns/{cluster.client.name}"):
            folder = tmp_path_factory.mktemp("pebble")
            server = stack.enter_context(
                running_pebble(
                    folder, http_port=80, tls_port=443, bad_nonces=0, name="ca.example.com", dns_server=knot.server
                )
            )
            laptop.path("/etc/site-roots.pem").write_text(server.issued_by())
        laptop.path("/etc/pebble.pem").write_text(server.roots)
        laptop.env["CURL_CA_BUNDLE"] = "/etc/site-roots.pem"
        yield server


@pytest.fixture(scope="module")
def bucket(cluster, laptop):
    """The URL under which the steps create their repositories."""
    with running_s3(cluster.client) as url:
        laptop.env |= CREDENTIALS
        yield url


@pytest.fixture(scope="module")
def teammate(cluster, laptop):
    with contextlib.closing(Teammate(cluster, laptop)) as made:
        yield made


@pytest.fixture(scope="module")
def second_build(laptop):
    """Give the laptop another build than the one that the servers run."""
    laptop.edit(f"{INSTALLATION}/node/agent/main.py", STARTING, STARTING + FAULTS)
    in_terminal(laptop, "uv tool install --reinstall --force .", INSTALLATION).good()


def https(cluster, laptop, host, path, method="GET"):
    tls = ssl.create_default_context(cafile=laptop.path("/etc/site-roots.pem"))
    url = f"https://{host.address}:443{path}"
    return request(cluster.client, method, url, headers={"host": DOMAIN}, tls=tls, timeout_s=WAIT_S)


class HttpsWriter(Writer):
    """Writes through every server, including the one that restarts, and never repeats a request."""

    def __init__(self, cluster, laptop):
        super().__init__(cluster, DOMAIN, DB, cluster.hosts)
        self._laptop = laptop

    def _put(self, host, path):
        return https(self._cluster, self._laptop, host, path, "PUT")


def tutorial(heading, language="sh"):
    """Return the blocks of a section, with a domain in the test's zone."""
    text = (DOCS / "tutorial.md").read_text().replace("comments.example.com", COMMENTS_DOMAIN)
    return blocks(section(text, heading), language)


def follow(laptop, script):
    """Run commands in the tutorial's directory, and return their output, which pytest's `-s` shows."""
    shown = in_terminal(laptop, script, COMMENTS).good().out
    print(script, shown)  # noqa: T201 - the tutorial quotes it
    return shown


def read_comments(laptop):
    _, curl = tutorial("Add a domain")
    return laptop.run("sh", "-c", curl).out


def wait_for_dns(cluster, laptop, knot, domain=COMMENTS_DOMAIN):
    """Wait until the domain has the addresses of the live servers, and let the laptop resolve it to those."""
    addresses = {host.address for host in cluster.live}
    wait_for(lambda: knot.values(domain) == addresses, "the domain points at the live servers")
    resolve(laptop, domain, addresses)


def resolve(laptop, domain, addresses):
    lines = [line for line in laptop.path("/etc/hosts").read_text().splitlines() if domain not in line]
    lines += [f"{address} {domain}" for address in addresses]
    laptop.path("/etc/hosts").write_text("\n".join(lines) + "\n")


def protected_owner(cluster):
    return wait_for_protection(SimpleNamespace(cluster=cluster, name="comments"))


def in_terminal(laptop, script, directory=f"{HOME}/guestbook", kill_when=lambda: False):
    """Run a script in a terminal and answer its prompts. Kill it, with its connections, once `kill_when` holds."""
    keyboard, terminal = pty.openpty()
    command = laptop.inside("setsid", "--ctty", "--wait", "bash", "-ec", f"cd {directory}\n{script}")
    shown = ""
    with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal) as process:
        while not kill_when():
            has_exited = process.poll() is not None
            if select.select([keyboard], [], [], 0.05)[0]:
                shown += os.read(keyboard, 65536).decode(errors="replace")
                if prompt := next(filter(shown.endswith, ANSWERS), ""):
                    os.write(keyboard, f"{ANSWERS[prompt]}\n".encode())
            elif has_exited:
                break
        else:
            for child in psutil.Process(process.pid).children(recursive=True):
                with contextlib.suppress(psutil.NoSuchProcess):
                    child.kill()
    os.close(keyboard)
    os.close(terminal)
    return Finished((script,), process.returncode, shown, "")


def failure(laptop, *words):
    done = laptop.orca(*words)
    assert done.code, done
    return done.err


def remove_node(host):
    """Leave only the installed releases, which saves the time to install them again."""
    script = "orca system uninstall --force; umount /var/lib/orca/pool/mnt || true; "
    script += "rm -rf /var/lib/orca /etc/orca; ip link delete orca0 || true"
    host.run("sh", "-ec", f"systemctl stop orca; systemctl kill orca || true; {script}").good()


def install_by_hand(host, commit):
    """Replace the packages that `HAND_PYTHON` imports."""
    for package in PACKAGES:
        shutil.rmtree(host.path(f"/opt/orca/{package}"), ignore_errors=True)
    shutil.copytree(export_commit(commit), host.path("/opt/orca"), dirs_exist_ok=True)


def test_init_names_blocked_ports_and_starts_nothing(cluster, laptop):
    n1, n2, _ = cluster.hosts
    assert "--yes" in failure(laptop, "init", "root@n1")
    assert not n1.path("/opt/orca-releases").exists(), "nothing is copied unasked"
    n2.network.block("-p", "udp", "--dport", "6882")

    error = failure(laptop, "init", "root@n1", "deploy@n2", "--yes")

    n2.network.unblock()
    assert f"root@n1 ({n1.address}) cannot reach deploy@n2 ({n2.address}) on 6882/udp\n" in error
    assert not [host for host in cluster.hosts if host.data.exists() or host.path("/etc/orca").exists()]


def test_init_creates_a_cluster_whose_nodes_serve_the_manual(cluster, laptop):
    n1 = cluster.hosts[0]
    bystander = n1.docker("run", "-d", ensure_image(host=n1.docker_url), "sleep", "9999").strip()
    laptop.path(COMMENTS).mkdir()

    assert all(host.run(program, "--version").code for host in cluster.hosts for program in ("python3", "cc"))

    shown = follow(laptop, *tutorial("Create the cluster"))

    assert "Install the model now?" in shown
    assert not n1.path("/var/cache/orca/models").exists()
    assert bystander in n1.docker("ps", "-q", "--no-trunc")
    assert n1.ask("/v1/quorum")["voters_alive"] == 3
    assert 'id="lose-a-server"' in n1.run("curl", "-fsS", "http://127.0.0.1:6880/ui/manual/tutorial.html").good().out
    assert n1.path("/etc/needrestart/conf.d/orca.service.conf").exists()


def test_one_line_protects_the_app(cluster, laptop):
    push_app_image(cluster.registry, ISSO, Volumes={"/db": {}, "/config": {}})  # as in the official image
    (compose_file,) = tutorial("Deploy the app", "yaml")
    laptop.path(f"{COMMENTS}/compose.yaml").write_text(re.sub("image: .*", f"image: {ISSO}", compose_file))
    laptop.path(f"{COMMENTS}/isso.cfg").write_text(*tutorial("Deploy the app", "ini"))

    follow(laptop, *tutorial("Deploy the app"))

    assert "First!" in follow(laptop, *tutorial("Write a comment"))
    protected_owner(cluster)
    assert cluster.hosts[0].ask("/v1/services")["failover"][0]["protection"]["level"] == "protected"


def test_domain_gets_its_records_and_a_certificate(cluster, laptop, knot, pebble):
    commands, _ = tutorial("Add a domain")
    test_zone = f"{shlex.join(knot.add_command)} --allow-private <<<{knot.secret}"
    test_ca = f"--agree --directory https://ca.example.com:{pebble.port}/dir --roots /etc/pebble.pem"
    commands = commands.replace("address zone add example.com --provider cloudflare", test_zone)
    laptop.edit(f"{COMMENTS}/compose.yaml", '    ports: ["8080:8080"]\n', *tutorial("Add a domain", "text"))

    follow(laptop, commands.replace("--agree", test_ca) + "orca deploy")

    wait_for_dns(cluster, laptop, knot)
    assert "First!" in wait_for(lambda: read_comments(laptop), "HTTPS works")


def test_team_signs_in_at_the_domain_of_the_dashboard(cluster, laptop, knot, teammate):
    follow(laptop, manual("Give the dashboard a domain"))
    assert f"https://{DASHBOARD_DOMAIN}/ui/sso" in follow(laptop, teammate.start_provider())

    wait_for_dns(cluster, laptop, knot, DASHBOARD_DOMAIN)
    (key,) = {wait_for(partial(teammate.certified_key, host), "it has its certificate") for host in cluster.hosts}

    # Both clients begin with the host whose power the next step cuts.
    owner = protected_owner(cluster)
    resolve(laptop, DASHBOARD_DOMAIN, [host.address for host in (owner, *cluster.others(owner))])
    with teammate.reaching_only(owner):
        teammate.open_dashboard(knot, key)
        teammate.sign_in_browser()
    assert "admin@example.com" in teammate.sign_in_cli(manual("Sign in"))

    assert "comments.db" in teammate.orca("exec", "comments/isso", "--", "ls", "/db").good().out
    records = teammate.orca("audit", "--json").good().json()["records"]
    origins = {record["origin"].split(":")[1] for record in records if record["action"] == "sign_in"}
    assert origins == {cluster.client.address, laptop.address}


def test_comments_and_their_address_survive_the_owner(cluster, laptop, knot, teammate):
    owner = protected_owner(cluster)
    assert teammate.node_of_browser() == owner.name
    assert f"as seen by {owner.name}" in teammate.orca("nodes").good().out
    (post,) = tutorial("Write a comment")
    follow(laptop, post.replace("http://n2.example.com:8080", f"https://{COMMENTS_DOMAIN}").replace("First!", "Last!"))

    owner.cut_power()

    wait_for_dns(cluster, laptop, knot)
    wait_for_dns(cluster, laptop, knot, DASHBOARD_DOMAIN)
    wait_for(lambda: read_comments(laptop), "a standby has taken over")
    shown = follow(laptop, *tutorial("Lose a server"))
    assert "First!" in shown
    assert "Last!" in shown


def test_sessions_and_signing_in_survive_the_node_that_served_them(cluster, teammate):
    assert "admin@example.com" in teammate.orca("whoami").good().out
    assert "admin@example.com" in teammate.sign_in_cli("orca login")

    survivors = {host.name for host in cluster.live}
    wait_for(lambda: teammate.node_of_browser() in survivors, "the open page reconnects by itself")
    with teammate.browser() as page:
        page.click("Sign out", within="body")
    teammate.sign_in_browser()

    teammate.close()  # the open page would slow the remaining steps


def test_former_owner_returns_as_a_standby(cluster):
    (owner,) = [host for host in cluster.hosts if host not in cluster.live]
    owner.boot()
    owner.wait_engine()
    assert protected_owner(cluster) is not owner


def test_restore_brings_deleted_comments_back(laptop):
    mistake, restore = tutorial("Undo a mistake")
    before = follow(laptop, f"{mistake}echo $before").split()[-1]
    assert "First!" not in read_comments(laptop)

    follow(laptop, f"before={before}\n{restore}")

    restored = wait_for(lambda: read_comments(laptop), "the app responds")
    assert "First!" in restored
    assert "Last!" in restored


def test_backup_is_verified_and_the_app_is_removed(cluster, laptop, bucket):
    (commands,) = tutorial("Back up off-site")
    repository = f"{bucket}-tutorial --verify-every 0"  # a scheduled verification would repeat the tutorial's

    shown = follow(laptop, commands.replace(REPOSITORY, repository))

    assert "comments/isso: files intact" in shown
    assert "SQLite comments.db passed integrity_check" in shown

    follow(laptop, *tutorial("Remove the app"))
    wait_for(lambda: not cluster.replicas(), "the containers are gone")


def test_guestbook_has_https_a_secret_and_a_migration(cluster, laptop):
    laptop.run("cp", "-r", f"{INSTALLATION}/orca/examples/guestbook", HOME).good()
    settings = f"DOMAIN={DOMAIN}\nREPLICATE=true\nPOSTGRES_PASSWORD={os.urandom(16).hex()}\n"
    laptop.path(f"{HOME}/guestbook/.env").write_text(settings)

    in_terminal(laptop, "orca deploy").good()

    wait_for(lambda: all(https(cluster, laptop, one, "/").status == 200 for one in cluster.hosts), "HTTPS works")
    assert https(cluster, laptop, cluster.hosts[1], "/guests/ada", "PUT").status < 300
    database = cluster.database(DB)
    assert database.sql("SELECT count(signed_at) FROM guests") == ["1"]
    password = database.host.docker("exec", database.container["Id"], "cat", "/run/secrets/db-password").strip()
    assert f"POSTGRES_PASSWORD={password}\n" in laptop.path(f"{HOME}/guestbook/.env").read_text()


def test_backup_is_verified_and_restores_the_database(cluster, laptop):
    n1 = cluster.hosts[0]

    shown = in_terminal(laptop, f"orca backup now; orca backup verify {DB}").good().out

    assert f"{DB}: restored and healthy" in shown
    assert "Postgres passed pg_amcheck" in shown
    before_mistake = datetime.now(UTC).isoformat()
    assert https(cluster, laptop, n1, "/guests/mallory", "PUT").status < 300

    in_terminal(laptop, f"orca restore guestbook --at {before_mistake}").good()

    wait_for(lambda: '"guests":["ada"]' in https(cluster, laptop, n1, "/").text, "the site has the earlier rows")


def test_ci_deploys_without_a_context(cluster, laptop):
    laptop.edit(f"{HOME}/guestbook/nginx.conf", 'X-Site "guestbook"', 'X-Site "from-ci"')
    (deploy,) = blocks(section((DOCS / "production.md").read_text(), "Deploy from CI"), "sh")

    laptop.run("env", "XDG_CONFIG_HOME=/tmp/ci", "sh", "-ec", f"cd ~/guestbook; {deploy}").good()

    assert {one.get(80, "/healthz").headers["x-site"] for one in cluster.ready_replicas(WEB)} == {"from-ci"}


@pytest.mark.model
def test_model_is_shared_with_every_node_and_runs_there(cluster, laptop, tmp_path):
    model = import_folder(TinyModel().write(tmp_path / "tiny"), tmp_path / "models")
    shutil.copy(model, laptop.path("/tmp/tiny.gguf"))
    laptop.keep_parts([engine_archive()])

    assert "copy tiny.gguf (" in laptop.orca("model", "get", "/tmp/tiny.gguf", "--yes").good().err

    for host in cluster.hosts:
        assert host.path("/var/cache/orca/models/tiny.gguf").read_bytes() == model.read_bytes()
        assert host.json("model", "ls")["llama_cpp"]


@pytest.mark.nightly
@pytest.mark.model
def test_real_model_explains_an_alert_on_a_server(cluster, laptop):
    installed = os.environ.get(INSTALLED_MODEL)
    if not installed:
        pytest.skip("no language model is installed (orca model get)")
    shutil.copy(installed, laptop.path("/tmp/real.gguf"))
    laptop.orca("model", "get", "/tmp/real.gguf", "--yes").good()
    (image,) = {ensure_image(host=host.docker_url) for host in cluster.hosts}
    script = "echo warning: settings.env is damaged at line 3; echo fatal: DATABASE_URL is not set; exit 1"
    service = f'[[service]]\nname = "crash"\nimage = "{image}"\ncommand = ["sh", "-c", "{script}"]'
    laptop.path("crash.toml").write_text(service)
    laptop.orca("deploy", "crash.toml", "--detach").good()
    wait_for(lambda: "crash" in laptop.orca("alerts").out, "the alert fires")

    shown = laptop.orca("alerts", "explain", "crash").good().out

    print(shown)  # noqa: T201 - shown by `pytest -rP`
    assert "Summary by the model real" in shown
    laptop.orca("rm", "crash", "--yes").good()


@pytest.mark.usefixtures("second_build")
def test_release_that_crashes_is_put_back_without_a_failed_request(cluster, laptop):
    before = list(map(running_python, cluster.hosts))
    for host in cluster.hosts:
        host.write("/etc/crash", "")

    with HttpsWriter(cluster, laptop) as writer, writer.without_errors():
        error = failure(laptop, "upgrade", "--yes")

    assert "runs its previous release again" in error
    assert "a bug in the new release" in error
    assert list(map(running_python, cluster.hosts)) == before
    for host in cluster.hosts:
        host.path("/etc/crash").unlink()


@pytest.mark.usefixtures("second_build")
def test_interrupted_upgrade_is_finished_without_a_failed_request(cluster, laptop):
    for service in (WEB, APP, CACHE, DB):
        cluster.ready_replicas(service)
    old, containers = running_python(cluster.hosts[0]), cluster.container_starts()

    parts = (cluster.hosts[0].path(old).parents[1] / "parts.txt").read_text().split()
    parts.append(engine_archive().name)

    def is_on_trial():
        return any(os.path.exists(f"/proc/{host.init}/root/run/orca-setup/trial") for host in cluster.hosts)  # noqa: PTH110

    with HttpsWriter(cluster, laptop) as writer, writer.without_errors():
        assert in_terminal(laptop, "orca upgrade", kill_when=is_on_trial).code
        shown = in_terminal(laptop, "orca upgrade").good().out
        writer.check()

    assert shown.count(": upgraded") == 2, shown
    for host in cluster.hosts:
        archives = sorted(host.path("/opt/orca-releases/parts").iterdir())
        (sent,) = [path for path in archives if path.name not in parts]
        assert sent.stat().st_size < 10_000_000
    (new,) = set(map(running_python, cluster.hosts))
    assert new != old
    assert cluster.container_starts() == containers
    assert laptop.json("upgrade")["upgraded"] == []


def test_rebooted_host_hands_over_and_returns_as_a_standby(cluster, laptop):
    n1 = cluster.hosts[0]
    laptop.orca("switchover", DB, "--to", "n1").good()
    assert "no SSH address is known" in failure(laptop, "nodes", "reboot", "n9", "--yes")
    assert "--yes" in failure(laptop, "nodes", "reboot", "n1")
    first_boot = n1.init

    def boot_once_halted():
        if n1.has_halted:
            n1.cut_power()
            n1.boot()

    with HttpsWriter(cluster, laptop) as writer:
        shown = in_terminal(laptop, f"orca nodes reboot {USER}@n1", kill_when=boot_once_halted).good().out
        members = n1.ask(f"/v1/services/{DB}")["service"]["postgres"]["members"]
        writer.check()

    assert n1.init != first_boot
    assert shown.count("sudo password") == 1
    assert "n1" in {member["node_name"] for member in members if member["lag_bytes"] is not None}
    switchovers = [record for record in laptop.json("audit")["records"] if record["action"] == "switch_primary"]
    assert f"node:{n1.ask('/v1/node')['facts']['id']}" in {record["actor"] for record in switchovers}


def test_commands_and_site_work_with_the_first_host_off(cluster, laptop):
    n1, n2, n3 = cluster.hosts
    laptop.orca("switchover", DB, "--to", "n1").good()  # the worst case

    n1.cut_power()

    cluster.wait_for_members()
    for host in (n2, n3):
        wait_for(lambda host=host: '"ada"' in https(cluster, laptop, host, "/").text, f"{host.name} serves the page")
    assert "cannot connect to root@n1" in failure(laptop, "upgrade", "--yes")


def test_teardown_removes_the_project(cluster, laptop):
    done = in_terminal(laptop, "orca down guestbook --volumes")

    assert done.code == 1, "the host that is off still has a copy of the database"
    assert "n1 has yet to delete" in done.out, done.out
    wait_for(lambda: not cluster.replicas(), "the containers are gone")
    wait_for(lambda: not any("db-data" in one.docker("volume", "ls") for one in cluster.live), "the volume is gone")


def test_interrupted_init_continues_in_another_order(cluster, laptop):
    _, n2, n3 = cluster.hosts
    n2.run("sh", "-ec", "systemctl stop orca; umount /var/lib/orca/pool/mnt; rm -r /var/lib/orca").good()
    assert n2.run("systemctl", "start", "orca").code, "a node that lost its data created a cluster"
    remove_node(n2)
    assert "root@n3 already belongs to a cluster" in failure(laptop, "init", "root@n2", "root@n3", "--yes")
    remove_node(n3)
    assert "context production already exists" in failure(laptop, "init", "root@n2", "--yes")
    init = "orca init --context second"

    in_terminal(laptop, f"{init} root@n2 root@n3", kill_when=n2.data.exists)
    in_terminal(laptop, f"{init} root@n3 deploy@n2 root@{n2.address} --backup-dir '/var/my $backups'").good()

    assert n2.ask("/v1/status")["cluster"] == n3.ask("/v1/status")["cluster"]
    assert [one["name"] for one in laptop.json("nodes")["members"]] == ["n2", "n3"]


def test_interrupted_init_restores_a_cluster_from_s3(cluster, laptop, bucket):
    _, n2, n3 = cluster.hosts
    service = f'image = "{ensure_image(host=n2.docker_url)}"\nreplicas = 2\nvolumes = ["notes:/notes"]\n'
    command = 'command = ["sh", "-c", "echo $ORCA_SLOT >> /notes/starts; sleep 9999"]'
    laptop.deploy(f'[[service]]\nname = "notes"\n{service}{command}')
    key = laptop.orca("backup", "key", "--new").good().out.strip()
    laptop.env |= {"ORCA_RECOVERY_KEY": key}
    laptop.orca("backup", "repository", bucket, "--every", "0", "--verify-every", "0").good()
    assert [one["kind"] for one in laptop.json("backup", "now")["made"]["parts"]].count("volume") == 2
    init = f"orca init --context second root@n2 root@n3 --restore {bucket} --backup-dir '/var/my $backups'"
    assert "needs blank hosts" in in_terminal(laptop, init).out
    for host in (n2, n3):
        remove_node(host)
        host.docker("rm", "-f", *host.container_ids())
        host.docker("volume", "rm", "orca-default-notes")

    in_terminal(laptop, init, kill_when=(n2.data / "store").exists)
    assert "all data is restored" in in_terminal(laptop, init).good().out

    for replica in cluster.ready_replicas("default/notes"):
        starts = replica.host.docker("exec", replica.container["Id"], "cat", "/notes/starts")
        assert starts.split() == [replica.env["ORCA_SLOT"]] * 2
    assert not n2.run("sh", "-c", f"grep -rl {key} /var/lib/orca /etc; journalctl | grep {key}").out
    laptop.orca("rm", "notes", "--yes").good()
    wait_for(lambda: not n2.ask("/v1/allocations")["allocations"], "the replicas are gone")
    laptop.orca("volume", "rm", "notes", "--yes").good()


def test_nodes_add_works_with_a_password_for_sudo_rs_and_inherits_settings(cluster, laptop):
    _, n2, n3 = cluster.hosts
    remove_node(n3)
    laptop.orca("nodes", "rm", "n3").good()
    n3.run("hostname", "n2").good()
    n3.use_sudo_rs()
    assert "sudo-rs" in laptop.run("ssh", f"{USER}@n3", "sudo", "--version").good().out

    shown = in_terminal(laptop, f"orca nodes add {USER}@n3 --public-address n3=203.0.113.3").good().out

    assert PASSWORD not in shown + n3.run("journalctl").out
    assert '"/var/my $backups"' in n3.path("/etc/orca/cluster.toml").read_text()
    assert n3.ask("/v1/node")["facts"]["ingress"]["addresses"] == ["203.0.113.3"]
    assert "203.0.113.3" not in n2.path("/etc/orca/cluster.toml").read_text()
    members = laptop.json("--node", f"ssh://{USER}@n3", "nodes")["members"]
    assert {one["name"] for one in members if one["state"] == "alive"} == {n2.name, "n2-2"}


def test_released_node_installed_by_hand_is_put_back_and_then_upgraded(cluster, laptop):
    """Its unit is that of 0.1.0, from which it goes to the last release by hand."""
    host, old = cluster.hosts[2], HAND_PYTHON
    new = running_python(host)
    remove_node(host)
    install_by_hand(host, RELEASE_0_1)
    # The last release needs a newer Python than Debian's, so borrow the one that `orca init` has installed.
    host.run(new, "-m", "venv", "--without-pip", "/opt/orca/.venv").good()
    (site,) = host.path("/opt/orca/.venv/lib").glob("*/site-packages")
    for wheel in node_wheels(lock=export_file(LAST_RELEASE, ".ci/constraints-node.txt")).iterdir():
        shutil.unpack_archive(wheel, site, "zip")
    (site / "orca.pth").write_text("/opt/orca\n")
    host.run(old, "-m", "orca", "up", "--install", "--label", "disk=ssd").good()
    install_by_hand(host, LAST_RELEASE)
    host.run("systemctl", "restart", "orca").good()
    wait_for(lambda: all(one["is_available"] for one in host.ask("/v1/node")["facts"]["runtimes"]), "Docker is found")
    assert "belongs to another cluster" in failure(laptop, "nodes", "add", "root@n3", "--yes")
    host.write("/etc/lose-docker", "")

    assert "runs its previous release again" in failure(laptop, "upgrade", "root@n3", "--yes", "--timeout", "10")

    assert running_python(host) == old
    host.orca("secrets", "set", "kept", stdin="value").good()
    host.path("/etc/lose-docker").unlink()

    with host.lacking("restic"):
        laptop.orca("upgrade", "root@n3", "--yes").good()
        assert host.run("restic", "version").code == 0

    assert running_python(host) == new
    assert host.path("/etc/needrestart/conf.d/orca.service.conf").exists()
    assert "docker.service" in host.run("systemctl", "show", "-P", "After", "orca").out.split()
    assert host.run("systemctl", "show", "-P", "OOMScoreAdjust", "orca").out.strip() == "-900"
    for unit in ("orca", "system.slice"):
        assert host.run("systemctl", "show", "-P", "MemoryMin", unit).out.strip() == str(256 * 2**20)
    assert host.ask("/v1/node")["facts"]["labels"]["disk"] == "ssd"
    assert "kept" in host.orca("secrets", "ls").good().out
    host.run(new, "-c", "import gguf, llama_cpp").good()


def test_node_of_0_1_0_installed_by_hand_is_upgraded_once_it_has_stopped(cluster, laptop):
    host = cluster.hosts[2]
    new, old_cli = running_python(host), (HAND_PYTHON, "-m", "orca")
    remove_node(host)
    install_by_hand(host, RELEASE_0_1)
    host.run(*old_cli, "up", "--install", "--label", "disk=hdd").good()
    host.run(*old_cli, "secrets", "set", "first", stdin="value").good()
    assert "systemctl stop orca" in " ".join(failure(laptop, "upgrade", "root@n3", "--yes").split())

    host.run("systemctl", "stop", "orca").good()
    laptop.orca("upgrade", "root@n3", "--yes").good()

    assert running_python(host) == new
    assert host.ask("/v1/node")["facts"]["labels"]["disk"] == "hdd"
    assert "first" in host.orca("secrets", "ls").good().out
    host.orca("secrets", "set", "second", stdin="value").good()
