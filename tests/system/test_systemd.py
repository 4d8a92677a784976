"""`orca system` and `--install` under a real systemd. Every host has its own network, so its ports are free."""

import json
import pwd
import subprocess
import sys

import pytest

from tests.support.images import WEB_IMAGE, busybox_tar
from tests.support.paths import ROOT
from tests.support.service_files import container, worker
from tests.support.waiting import PATIENCE_S, until
from tests.system.systemd_host import USER, booted_host, why_no_systemd_host

pytestmark = [pytest.mark.skipif(bool(why_no_systemd_host()), reason=why_no_systemd_host())]
UNIT = "/etc/systemd/system/orca.service"
HELLO = str(ROOT / "orca/examples/hello")
DATA = '/srv/my data %h $HOME ${HOME} "it\'s" \\n é'
SECOND = ("--name", "n2", "--data-dir", "n2", "--port-offset", "10", "--no-docker")


@pytest.fixture
def host():
    with booted_host() as booted:
        yield booted


def status(host, *options, **settings):
    (unit,) = host.orca("system", "status", "--json", *options, **settings).json()["units"]
    return unit


def serves(host, address="127.0.0.1"):
    return host.run("curl", "--fail", "--max-time", "30", f"http://{address}/hello").code == 0


def test_install_reload_crash_reboot_and_uninstall(host):
    host.write("/srv/cluster.toml", "")
    options = ("--data-dir", DATA.removeprefix("/srv/"), "--config", "cluster.toml", "--label", "cost=5% $x")
    done = host.orca("up", "--install", "--no-docker", "--name", "n1", *options).good()
    assert "orca.service: installed" in done.out
    assert "at boot:  starts" in done.out
    assert "run `orca token create` here" in done.err
    first = status(host)
    assert (first["state"], first["starts_at_boot"], first["node"]["data_dir"]) == ("active", True, DATA)
    assert (first["node"]["facts"]["name"], first["node"]["facts"]["labels"]) == ("n1", {"cost": "5% $x"})
    assert host.show("StatusText") == "Running as node n1"
    assert host.show("OOMScoreAdjust") == "-900"
    assert host.show("MemoryMin") == host.show("MemoryMin", "system.slice") == str(256 * 2**20)
    host.orca("deploy", HELLO, ORCA_DATA_DIR=DATA).good()

    again = host.orca("system", "install", "--json").good().json()
    assert (again["result"], again["pid"]) == ("unchanged", first["pid"])

    host.write("/srv/cluster.toml", "no_such_key = 1\n")
    assert host.run("systemctl", "reload", "orca").code != 0
    assert serves(host), "an invalid configuration does not stop the node"
    host.write("/srv/cluster.toml", '[labels]\nzone = "b"\n')
    host.run("systemctl", "reload", "orca").good()
    reloaded = status(host)
    assert (reloaded["state"], reloaded["pid"]) == ("active", first["pid"])
    assert reloaded["node"]["facts"]["labels"]["zone"] == "b"

    host.run("sh", "-c", f"kill -9 {first['pid']}").good()
    until(lambda: (host.show("NRestarts"), host.show("ActiveState")) == ("1", "active"), "systemd restarts the node")

    host.reboot()
    assert status(host)["node"]["facts"]["id"] == first["node"]["facts"]["id"]
    until(lambda: serves(host), "the service is back")

    assert f"its data is kept in {DATA}" in host.orca("system", "uninstall").good().out
    assert not list(host.path("/etc/systemd/system").rglob("*orca*"))
    assert host.path(f"{DATA}/store").is_dir()
    assert not serves(host)
    assert host.orca("system", "status").code == 3
    assert "Traceback" not in host.journal()


def test_failed_start_reports_the_reason_and_installs_nothing(host):
    done = host.orca("up", "--install", "--no-docker", "--api", "127.0.0.1:7000", "--http", "127.0.0.1:7000")
    assert (done.code, done.out) == (6, ""), done
    assert "orca.service failed to start" in done.err
    assert "Address already in use" in done.err
    assert not host.path(UNIT).exists()
    assert host.show("ActiveState") == "inactive"


def test_host_that_was_not_booted_with_systemd_is_an_error(host):
    host.run("mount", "-t", "tmpfs", "tmpfs", "/run/systemd").good()
    done = host.orca("up", "--install")
    assert (done.code, done.out) == (5, "")
    assert "systemd is not running on this host" in done.err
    assert not host.path("/var/lib/orca").exists()


def test_failed_change_restores_the_running_unit(host):
    host.orca("system", "install", "--no-docker").good()
    text = host.path(UNIT).read_text()
    done = host.orca("system", "install", "--no-docker", "--api", "127.0.0.1:7000", "--http", "127.0.0.1:7000")
    assert done.code == 6
    assert "the previous unit was restored and is running" in done.err
    assert host.path(UNIT).read_text() == text
    assert status(host)["node"]["api"] == "http://127.0.0.1:6880"

    done = host.orca("system", "install", "--no-docker", "--api", "7000").good()
    assert "orca.service: updated" in done.out
    assert "the previous options were: --data-dir /var/lib/orca --no-docker" in done.err
    assert status(host)["node"]["api"] == "http://127.0.0.1:7000"


def test_foreground_node_and_a_hand_written_unit_are_left_alone(host):
    command = host.command(sys.executable, "-m", "orca", "up", "--no-docker", "--json")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as foreground:
        try:
            node = json.loads(foreground.stdout.readline())
            done = host.orca("system", "install", "--no-docker")
        finally:
            host.run("sh", "-c", "kill $(cat /var/lib/orca/lock)")
        foreground.wait(PATIENCE_S)
    assert (done.code, host.path(UNIT).exists()) == (6, False)
    assert "is using the data directory /var/lib/orca" in done.err

    host.write(UNIT, "[Service]\nExecStart=/bin/true\n")
    assert host.orca("system", "install", "--no-docker").code == 4
    assert host.orca("system", "uninstall").code == 3
    replaced = host.orca("system", "install", "--no-docker", "--force", "--json").good().json()
    assert replaced["node"]["facts"]["id"] == node["facts"]["id"]


def test_second_node_joins_without_storing_its_token_and_is_ready_without_a_quorum(host):
    host.orca("up", "--install", "--no-docker", "--name", "n1").good()
    token = host.orca("token", "create").good().out.split()[0]
    join = ("join", "127.0.0.1", "--token", token, "--install", *SECOND)
    assert host.orca(*join).code == 4, "orca.service belongs to n1"
    for _ in range(2):
        assert host.orca(*join, "--unit", "orca-2", "--json").good().json()["facts"]["name"] == "n2"
    until(lambda: "n2" in host.orca("nodes").out, "n1 lists n2")
    assert token not in host.path("/etc/systemd/system/orca-2.service").read_text() + host.journal()
    assert host.orca("system", "install", "--unit", "orca-3", *SECOND).code == 4, "n2 already has a unit"
    assert host.orca("system", "uninstall").code == 2, "which one?"

    host.run("systemctl", "disable", "orca").good()
    host.reboot()
    assert status(host, "--data-dir", "n2")["node"]["facts"]["name"] == "n2"
    assert host.orca("system", "status").code == 5, "the only voter is down"

    host.orca("system", "install", "--unit", "orca").good()
    until(lambda: host.orca("leave", ORCA_DATA_DIR="/srv/n2").code == 0, "n2 leaves")
    until(lambda: host.show("ActiveState", "orca-2") == "inactive", "n2 stops")
    assert host.run("systemctl", "start", "orca-2").code != 0
    assert (host.show("SubState", "orca-2"), host.show("NRestarts", "orca-2")) == ("failed", "0")
    until(lambda: "has left it" in status(host, "--unit", "orca-2")["reason"], "the status gives the reason")


def test_cloned_node_is_not_restarted(host):
    host.orca("up", "--install", "--no-docker", "--name", "n1").good()
    token = host.orca("token", "create").good().out.split()[0]
    host.orca("join", "127.0.0.1", "--token", token, "--install", "--unit", "orca-2", *SECOND).good()
    until(lambda: "n2" in host.orca("nodes").out, "n1 lists n2")
    host.run("systemctl", "stop", "orca-2").good()
    host.run("cp", "-a", "n2", "clone").good()
    host.run("systemctl", "start", "orca-2").good()

    options = ("--unit", "clone", "--data-dir", "clone", "--port-offset", "20", "--no-docker")
    host.write("/etc/systemd/system/clone.service", host.orca("system", "install", "--print", *options).good().out)
    host.run("systemctl", "start", "clone")
    until(lambda: host.show("SubState", "clone") == "failed", "the clone stops")
    assert (host.show("ExecMainStatus", "clone"), host.show("NRestarts", "clone")) == ("4", "0")


def test_corrupt_store_is_not_restarted(host):
    host.orca("system", "install", "--no-docker").good()
    host.run("systemctl", "stop", "orca").good()
    for file in host.path("/var/lib/orca/store").rglob("*.mdb"):
        file.write_bytes(b"damaged" * 4096)
    assert host.run("systemctl", "start", "orca").code != 0
    assert (host.show("SubState"), host.show("ExecMainStatus")) == ("failed", "78")
    assert host.show("StatusText").startswith("Failed: ")


def test_restore_keeps_the_recovery_key_out_of_the_unit_and_the_journal(host):
    host.orca("up", "--install", "--no-docker").good()
    host.orca("deploy", HELLO).good()
    (key,) = (word for word in host.orca("backup", "key", "--new").good().out.split() if word.startswith("AGE-SECRET"))
    host.orca("backup", "create", "cluster.backup").good()
    host.orca("system", "uninstall").good()

    restore = ("--restore", "cluster.backup", "--data-dir", "restored")
    host.orca("up", "--install", "--no-docker", *restore, ORCA_RECOVERY_KEY=key).good()
    until(lambda: serves(host), "the restored service runs")
    assert key not in host.path(UNIT).read_text() + host.journal()


def test_socket_unit_holds_the_ports_while_the_node_is_down(host):
    host.orca("system", "install", "--no-docker").good()
    host.orca("deploy", HELLO).good()
    host.write("/etc/systemd/system/orca.socket", "[Socket]\nListenStream=80\nListenStream=443\n")
    for command in ("daemon-reload", "stop orca", "start orca.socket", "start orca", "reload orca", "restart orca"):
        host.run("systemctl", *command.split()).good()
    host.orca("system", "install", "--no-docker", "--label", "zone=a").good()
    assert [(one["port"], one["note"]) for one in status(host)["node"]["ingress"]] == [(80, ""), (443, "")]
    until(lambda: serves(host, "[::1]"), "IPv6 clients are served")

    host.run("systemctl", "stop", "orca").good()
    assert serves(host), "the client waits while systemd starts the node"
    assert host.orca("system", "uninstall", "--json").good().json()["sockets"] == ["orca.socket"]
    assert host.show("ActiveState", "orca.socket") == "inactive"


def test_user_unit_needs_lingering_and_starts_at_boot(host):
    denied = host.orca("up", "--install", "--no-docker", user=USER)
    assert denied.code == 7, "this host has no polkit to allow it"
    assert f"sudo loginctl enable-linger {USER}" in denied.err
    host.run("loginctl", "enable-linger", USER).good()

    failed = host.orca("up", "--install", "--no-docker", "--api", "7000", "--http", "127.0.0.1:7000", user=USER)
    assert "Address already in use" in failed.err
    host.orca("up", "--install", "--no-docker", user=USER).good()
    host.orca("deploy", HELLO, user=USER).good()
    host.reboot()
    until(lambda: serves(host, "127.0.0.1:8080"), "the service runs without a login")
    unit = status(host, user=USER)
    assert (unit["scope"], unit["starts_at_boot"]) == ("user", True)
    assert unit["data_dir"] == f"/home/{USER}/.local/share/orca"

    host.orca("system", "uninstall", user=USER).good()
    assert not host.path(unit["path"]).exists()
    assert not serves(host, "127.0.0.1:8080")


def test_lingering_is_enabled_for_a_user_who_may_do_so(host):
    unit = host.orca("system", "install", "--user", "--no-docker", "--json").good().json()
    assert (unit["path"], unit["starts_at_boot"]) == (
        f"{pwd.getpwuid(0).pw_dir}/.config/systemd/user/orca.service",
        True,
    )
    assert host.run("loginctl", "show-user", "root", "--property=Linger").out == "Linger=yes\n"


@pytest.mark.docker
def test_dns_and_the_singleton_watchdog_outlive_the_daemon_but_proxy_workers_do_not(host):
    host.write("/etc/orca.toml", "[proxy]\nworkers = 2\n")
    host.orca("up", "--install", "--config", "/etc/orca.toml").good()
    assert host.show("ActiveState", "docker") == "active", "the unit starts Docker"
    host.path("/srv/image.tar").write_bytes(busybox_tar())
    host.run("docker", "import", "--change", "ENV PATH=/bin", "image.tar", WEB_IMAGE).good()
    singleton = worker("only", "exec tail -f /dev/null", more='singleton = { lease = "10s" }')
    host.write("/srv/service.toml", container() + singleton)
    host.orca("deploy", "service.toml").good()

    def containers(service):
        return host.run("docker", "ps", "-q", "--filter", f"label=orca.service=default/{service}").out.split()

    def workers():
        return host.run("pgrep", "-f", "node.proxy.workers").out.split()

    (web,) = containers("web")
    assert containers("only")
    assert workers()
    host.run("systemctl", "kill", "--kill-who=main", "--signal=KILL", "orca").good()
    host.run("systemctl", "stop", "orca").good()
    until(lambda: not workers(), "the proxy workers exit")
    until(lambda: not containers("only"), "the watchdog stops the singleton")
    lookup = host.run("docker", "exec", web, "busybox", "nslookup", "-type=a", "web.default.default.orca.internal")
    assert lookup.code == 0, lookup
    assert host.run("pgrep", "-f", "node.network.dns.standby").code == 0

    host.run("systemctl", "start", "orca").good()
    until(lambda: containers("only"), "the singleton runs again")
    assert containers("web") == [web]
