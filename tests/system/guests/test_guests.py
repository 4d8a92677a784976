"""A two-node cluster on hosts with real systemd, kernel WireGuard and cgroup v2.

The tests are ordered steps on one pair of guests: each needs the state that the earlier ones left.
"""

import json
import time

import pytest

from tests.support.guests import BUSYBOX_IMAGE, running_guests
from tests.support.waiting import until

pytestmark = [pytest.mark.guests, pytest.mark.steps]

TIMEOUT_S = 300
MIB = 1 << 20
PAYLOAD_BYTES = 256 * 1024
RECORD = "written before the reboot"
PORTS = {"web": 8080, "store": 8081}
NOTES = f"""
name: notes
x-orca: {{ failover: true }}
services:
  web:
    image: {BUSYBOX_IMAGE}
    pull_policy: never
    command: [httpd, -f, -p, "80", -h, /www]
    expose: ["80"]
    volumes: ["files:/files", "./notes.cgi:/www/cgi-bin/notes:ro"]
    x-orca: {{ domain: notes.test }}
volumes: {{ files: {{}} }}
"""
NOTES_CGI = """#!/bin/sh -e
if [ "$REQUEST_METHOD" = POST ]; then
    echo "cached-$QUERY_STRING" >"/files/cached-$QUERY_STRING"
    echo "direct-$QUERY_STRING" | dd of="/files/direct-$QUERY_STRING" bs=4096 conv=sync oflag=direct
fi
busybox printf 'Content-Type: text/plain\\r\\n\\r\\n'
cat /files/* | busybox tr -d '\\000'
"""
"""A POST writes one file through the page cache and one with O_DIRECT, and syncs neither. A response has all files."""


@pytest.fixture(scope="module")
def guests():
    with running_guests() as pair:
        yield pair


@pytest.fixture(autouse=True)
def _journals_after_failure(guests, request):
    failures = request.session.testsfailed
    yield
    if request.session.testsfailed > failures:
        for guest in (one for one in guests if one.has_power):
            print(guest.run("journalctl", "-u", "orca", "-u", "docker", "-n", "100"))  # noqa: T201


def api(guest, path):
    """Read from the node's API. Polling with `orca` would take the emulated CPU away from the node."""
    return json.loads(guest.shell(f"curl -sS --fail-with-body 'http://127.0.0.1:6880/v1/{path}'"))


def unit_status(guest):
    (unit,) = guest.orca("system", "status", "--json").good().json()["units"]
    return unit


def assert_runs_under_systemd(guest):
    unit = unit_status(guest)
    assert (unit["state"], unit["starts_at_boot"], unit["node"]["facts"]["name"]) == ("active", True, guest.name)
    assert guest.shell(f"cat /proc/{unit['pid']}/cgroup") == "0::/system.slice/orca.service"
    assert guest.shell("systemctl show orca -P NRestarts") == "0"


def members(guest):
    return {member["name"]: (member["id"], member["state"]) for member in api(guest, "nodes")["members"]}


def wait_for_members(guests):
    """Wait until each node reports both as alive, and return the node IDs by name."""
    for guest in guests:
        until(
            lambda guest=guest: [state for _, state in members(guest).values()] == ["alive", "alive"],
            f"{guest.name} reports two live members",
            TIMEOUT_S,
        )
    first, second = map(members, guests)
    assert first == second
    return {name: node for name, (node, _) in first.items()}


def service(name, guest, script, settings=""):
    return f"""
[[service]]
name = "{name}"
image = "{BUSYBOX_IMAGE}"
pull = "never"
command = ["sh", "-ec", "{script}"]
placement.node = "{guest.name}"
{settings}
"""


def deploy(guest, text, *options):
    guest.write("/root/service.toml", text)
    guest.orca("deploy", "/root/service.toml", *options).good()


def ready_replicas(guest):
    return {one["service"]: one for one in api(guest, "allocations")["allocations"] if one["is_ready"]}


def exits(guest, name):
    events = api(guest, f"events?everywhere=true&service=default/{name}")["events"]
    return [event for event in events if event["kind"] == "allocation.restarting"]


def download(guest, client, server, file):
    """Request a file from the service `server`, by name, in the replica of `client`."""
    url = f"http://{server}:{PORTS[server]}/{file}"
    return guest.orca("exec", client, "--", "wget", "-q", "-O", "-", url).good().out


def tunnel_paths(guest):
    reports = [node.get("report", {}) for node in guest.orca("doctor", "--json").json()["nodes"]]
    return [path["kind"] for report in reports for path in report.get("tunnel", {}).get("paths", ())]


def tunnel_received_bytes(guest):
    _peer, received, _sent = guest.shell("wg show orca0 transfer").split()
    return int(received)


def assert_kernel_wireguard_carries_traffic(first, second):
    until(lambda: tunnel_paths(first) == ["wireguard", "wireguard"], "both nodes use the tunnel", TIMEOUT_S)
    for guest, client, server in ((first, "web", "store"), (second, "store", "web")):
        (link,) = json.loads(guest.shell("ip -details -json link show orca0"))
        assert link["linkinfo"]["info_kind"] == "wireguard"  # wireguard-go creates a `tun` interface.
        assert guest.run("pgrep", "wireguard-go").code == 1
        before = tunnel_received_bytes(guest)
        response = download(guest, client, server, "payload")
        assert (set(response), len(response)) == ({server[0]}, PAYLOAD_BYTES)
        assert tunnel_received_bytes(guest) - before >= PAYLOAD_BYTES


def test_up_install_runs_node_under_systemd(guests):
    first, _ = guests
    assert "orca.service: installed" in first.orca("up", "--install").good().out
    assert_runs_under_systemd(first)


def test_join_install_adds_node_without_storing_token(guests):
    first, second = guests
    token = first.orca("token", "create").good().out.splitlines()[0]
    second.run("env", f"ORCA_JOIN_TOKEN={token}", "orca", "join", first.address, "--install").good()
    assert_runs_under_systemd(second)
    assert set(wait_for_members(guests)) == {"g1", "g2"}
    assert token not in second.shell("systemctl cat orca; journalctl -u orca")


def test_deploy_starts_replica_on_each_host(guests):
    first, second = guests

    def file_server(name, guest, settings=""):
        fill = f"busybox head -c {PAYLOAD_BYTES} /dev/zero | busybox tr -c x {name[0]} >/data/payload"
        script = f"mkdir -p /data; {fill}; exec httpd -f -p {PORTS[name]} -h /data"
        return service(name, guest, script, f"port = {PORTS[name]}\n{settings}")

    deploy(first, file_server("web", first) + file_server("store", second, 'volumes = ["data:/data"]'))
    hosts = {name: replica["node_name"] for name, replica in ready_replicas(first).items()}
    assert hosts == {"default/web": "g1", "default/store": "g2"}


def test_traffic_between_hosts_uses_kernel_wireguard(guests):
    assert_kernel_wireguard_carries_traffic(*guests)


def test_stats_on_cgroup_v2_match_known_load(guests):
    first, second = guests
    assert second.shell("docker info -f '{{.CgroupVersion}} {{.CgroupDriver}}'") == "2 systemd"
    script = "dd if=/dev/zero of=/dev/shm/held bs=1M count=32; echo >/tmp/filled; while :; do :; done"
    settings = 'resources = { cpu = 0.2, memory = "128Mi" }\nstop_timeout = "1s"'
    deploy(first, service("busy", second, script, settings))
    until(lambda: first.orca("exec", "busy", "--", "cat", "/tmp/filled").code == 0, "memory is filled", TIMEOUT_S)

    stats = {one["service"]: one for one in first.orca("stats", "--json").good().json()["stats"]}
    busy, idle = stats["default/busy"], stats["default/web"]
    assert 100 <= busy["cpu_milli"] <= 300, busy
    assert 32 * MIB <= busy["memory_bytes"] <= 48 * MIB, busy
    assert busy["memory_bytes_max"] == 128 * MIB, busy
    assert idle["cpu_milli"] < 100, idle
    assert 0 < idle["memory_bytes"] < 16 * MIB, idle


def test_killed_replica_is_not_reported_as_out_of_memory(guests):
    first, second = guests
    second.shell('docker kill "$(docker ps -q --filter name=busy)"')
    (event,) = until(lambda: exits(first, "busy"), "the exit is reported", TIMEOUT_S)
    assert "exit code 137" in event["message"]
    assert not event.get("is_out_of_memory"), event
    first.orca("rm", "-y", "busy").good()


def test_replica_over_memory_limit_is_reported_as_out_of_memory(guests):
    first, second = guests
    script = "exec dd if=/dev/zero of=/dev/null bs=128M count=1"
    deploy(first, service("hog", second, script, 'resources.memory = "32Mi"'), "--detach")
    # Docker misses some of the kills that closely follow a start, so check more than one.
    until(lambda: len(exits(first, "hog")) >= 3, "three exits are reported", TIMEOUT_S)
    events = exits(first, "hog")
    assert "Memory cgroup out of memory" in second.shell("dmesg")
    assert all(event.get("is_out_of_memory") for event in events), events
    assert "out of memory (exit code 137)" in first.orca("events", "hog").good().out
    first.orca("rm", "-y", "hog").good()


def test_rebooted_host_rejoins_as_same_node(guests):
    first, second = guests
    first.orca("exec", "store", "--", "sh", "-c", f"echo {RECORD} >/data/record").good()
    before = wait_for_members(guests)
    second.reboot()
    until(lambda: second.run("systemctl", "-q", "is-active", "orca").code == 0, "the unit starts", TIMEOUT_S)
    assert_runs_under_systemd(second)
    assert wait_for_members(guests) == before


def test_replicas_run_again_after_reboot(guests):
    first, second = guests
    booted_at_ms = 1000 * int(second.shell("sed -n 's/^btime //p' /proc/stat"))

    def has_restarted():
        return ready_replicas(first).get("default/store", {}).get("started_at_ms", 0) > booted_at_ms

    until(has_restarted, "the replica on the rebooted host is ready", TIMEOUT_S)
    hosts = {name: replica["node_name"] for name, replica in ready_replicas(first).items()}
    assert hosts == {"default/web": "g1", "default/store": "g2"}
    assert len(second.shell("docker ps -q").split()) == 1


def test_volume_keeps_data_after_reboot(guests):
    first, _ = guests
    assert first.orca("exec", "store", "--", "cat", "/data/record").good().out == f"{RECORD}\n"


def test_tunnel_carries_traffic_after_reboot(guests):
    assert_kernel_wireguard_carries_traffic(*guests)
    assert download(guests[0], "web", "store", "record") == f"{RECORD}\n"


def test_journals_contain_no_traceback(guests):
    for guest in guests:
        assert "Traceback" not in guest.shell("journalctl -u orca")


def request_notes(guest, *options, query=""):
    url = f"http://127.0.0.1/cgi-bin/notes?{query}"
    return guest.run("curl", "-sS", "--fail-with-body", "-m", "60", "-H", "Host: notes.test", *options, url)


def test_standby_takes_over_with_every_acknowledged_file(guests):
    """The first guest is the only voter, so the second must be the owner. It stays without power."""
    first, second = guests
    first.write("compose.yaml", NOTES)
    first.write("notes.cgi", NOTES_CGI)
    first.shell("chmod +x notes.cgi")
    first.orca("cordon", first.name).good()
    first.orca("deploy", "compose.yaml").good()
    first.orca("uncordon", first.name).good()

    def ownership():
        (view,) = api(first, "services")["failover"]
        return view["state"], view["owner_name"]

    until(lambda: ownership() == ("protected", second.name), "the standby follows", TIMEOUT_S)
    for number in range(3):
        request_notes(first, "-X", "POST", query=number).good()

    second.stop()

    cut_at = time.monotonic()
    page = until(lambda: (done := request_notes(first)).code == 0 and done, "the standby serves", TIMEOUT_S)
    print(f"served again after {time.monotonic() - cut_at:.0f} s on Linux {first.shell('uname -r')}")  # noqa: T201
    assert page.out.split() == [f"{kind}-{number}" for kind in ("cached", "direct") for number in range(3)]
    assert ownership()[1] == first.name
    assert "Traceback" not in first.shell("journalctl -u orca")
