"""Compose's container options and networks, as seen from inside real containers."""

import json
import os
import uuid

import pytest

from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]


def serve(text, port=80):
    return ["sh", "-c", f"mkdir -p /tmp/w; echo {text} > /tmp/w/index.html; exec httpd -f -p {port} -h /tmp/w"]


def deploy(node, project, services, *flags, **top):
    base = {"image": WEB_IMAGE, "pull_policy": "never", "command": ["sleep", "999"], "stop_grace_period": "1s"}
    document = {"name": project, "services": {name: base | fields for name, fields in services.items()}, **top}
    return node.cli("deploy", node.file(f"{project}/compose.yaml", json.dumps(document)), *flags)


def inside(node, service, script):
    (container,) = node.containers(service=service)
    return docker("exec", container, "sh", "-c", f"{script}; true").strip()


def get(node, service, *names):
    script = "; ".join(f"busybox timeout 5 busybox wget -qO- http://{name}/ || echo -" for name in names)
    return inside(node, service, script).split()


def test_options_take_effect(node):
    denied = {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}
    node.file("opts/deny.json", json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [denied]}))
    options = {
        "command": ["sh", "-c", "echo first; printf '%020000d\\n' 1; exec sh"],
        "tty": True,
        "stdin_open": True,
        "security_opt": ["no-new-privileges:true", "seccomp=deny.json"],
        "sysctls": {"net.core.somaxconn": 1234},
        "group_add": [4321],
        "devices": ["/dev/zero:/dev/other:r"],
        "oom_score_adj": 321,
        "cpuset": "0",
        "hostname": "box",
        "domainname": "example.test",
        "mac_address": "02:42:00:00:00:77",
        "dns_search": "corp.test",
        "dns_opt": ["attempts:3"],
        "volumes": [f"{node.directory}/opts:/out"],
        "post_start": [{"command": "sh -c 'echo $$WHO > /hooked'", "environment": {"WHO": "hook"}}],
        "pre_stop": [{"command": "sh -c 'echo bye > /out/stopped'"}],
    }
    deploy(node, "opts", {"a": options}).good()
    for script, expected in {
        "cat /proc/1/status": "NoNewPrivs:\t1",
        "mkdir /x 2>&1": "not permitted",
        "cat /proc/sys/net/core/somaxconn": "1234",
        "busybox id -G": "4321",
        "busybox stat -c %t,%T /dev/other": "1,5",
        "cat /proc/1/oom_score_adj": "321",
        "busybox grep Cpus_allowed_list /proc/1/status; echo end": "\t0\nend",
        "cat /proc/sys/kernel/domainname": "example.test",
        "cat /sys/class/net/eth0/address": "02:42:00:00:00:77",
        "busybox grep search /etc/resolv.conf": "corp.test",
        "busybox grep options /etc/resolv.conf": "attempts:3",
        "cat /hooked": "hook",
    }.items():
        assert expected in inside(node, "opts/a", script)
    logs = node.cli("logs", "opts/a").good().out
    assert "first\n" in logs
    assert "0" * 3000 + "1\n" in logs
    node.cli("rm", "opts/a", "--yes").good()
    until((node.directory / "opts/stopped").exists, "the pre_stop hook has run")


def test_failed_hook_fails_the_start(node):
    deploy(node, "hook", {"a": {"post_start": [{"command": "sh -c 'exit 3'"}]}}, "--detach").good()
    reason = "post_start hook 'sh' exited with code 3"
    (replica,) = until(lambda: [one for one in node.copies("hook/a") if reason in one.get("reason", "")], reason)
    assert not replica["is_ready"]
    node.cli("rm", "hook/a", "--yes").good()


def test_image_keeps_its_own_init_and_cannot_supply_hooks(node):
    hook = json.dumps(json.dumps([{"command": ["sh", "-c", "echo > /hooked"]}]))
    image = ensure_image("orca-test-hooked:1", changes=[f"LABEL orca.post-start={hook}"])
    configs = {"init": {"content": "#!/bin/sh\necho $$$$ > /pid; exec sleep 999"}}
    service = {
        "image": image,
        "entrypoint": ["/init"],
        "configs": [{"source": "init", "target": "/init", "mode": "0555"}],
    }
    deploy(node, "image", {"a": service}, configs=configs).good()
    assert inside(node, "image/a", "cat /pid /hooked") == "1"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_secrets_and_configs_belong_to_their_uid_and_gid(node):
    service = {
        "user": "1000:2000",
        "secrets": [{"source": "key", "uid": "1000", "gid": "1001", "mode": "0400"}],
        "configs": [{"source": "conf", "gid": 2000, "mode": "0440"}],
    }
    sources = {"secrets": {"key": {"file": node.file("key", "a")}}, "configs": {"conf": {"content": "b"}}}
    deploy(node, "owner", {"a": service}, **sources).good()
    shown = inside(node, "owner/a", "stat -c %u:%g /run/secrets/key /conf; cat /run/secrets/key /conf")
    assert shown.split() == ["1000:1001", "0:2000", "ab"]
    node.cli("plan", "--exit-code", node.file("owner.toml", node.cli("export", "owner/a").good().out)).good()


def test_every_name_resolves_where_it_should(node):
    store = {
        "command": serve("db"),
        "container_name": "the_store",
        "hostname": "dbhost",
        "networks": {
            "default": {"aliases": ["db.example.test"]},
            "back": {"aliases": ["hidden"], "ipv4_address": "10.213.7.9"},
        },
    }
    services = {
        "my_db": store,
        "front": {"links": ["my_db:sql"]},
        "inner": {"networks": ["back"]},
    }
    back = {"internal": True, "ipam": {"config": [{"subnet": "10.213.7.0/24"}]}}
    deploy(node, "names", services, networks={"back": back}).good()
    names = ("my_db", "the_store", "dbhost", "db.example.test", "sql", "names-my_db-1")
    assert get(node, "names/front", *names) == ["db"] * len(names)
    assert get(node, "names/inner", "hidden", "10.213.7.9", "sql", "db.example.test") == ["db", "db", "-", "-"]
    (inner,) = node.containers(service="names/inner")
    network = docker("inspect", "-f", "{{.HostConfig.NetworkMode}}", inner).strip()
    assert docker("network", "inspect", "-f", "{{.Internal}}", network).strip() == "true"


def test_external_network_joins_projects_and_other_containers(node):
    name = f"orca-test-{uuid.uuid4().hex[:8]}"
    docker("network", "create", "--label", f"orca.cluster={node.cluster}", name)
    docker(
        "run",
        "-d",
        "--label",
        f"orca.cluster={node.cluster}",
        "--name",
        name,
        "--network",
        name,
        WEB_IMAGE,
        *serve("plain"),
    )
    for wanted in (name, f"{name}x"):
        text = (
            f"services: {{a: {{image: {WEB_IMAGE}, networks: [{wanted}]}}}}\nnetworks: {{{wanted}: {{external: true}}}}"
        )
        planned = node.cli("plan", node.file("typo/compose.yaml", text)).good()
        assert ("external network" in planned.err) == (wanted != name)
    deploy(node, "one", {"api": {"command": serve("api"), "networks": ["n"]}}, networks={"n": {"name": name}}).good()
    client = {"networks": [name], "external_links": [f"{name}:old", "one-api-1:new"]}
    deploy(node, "two", {"client": client}, networks={name: {"external": True}}).good()
    assert get(node, "two/client", "api", "new", name, "old") == ["api", "api", "plain", "plain"]


def test_host_mode_is_routed_and_none_has_no_network(node):
    port = free_port()
    labels = {"orca.domain": "host.test", "orca.health": "/"}
    host = {"network_mode": "host", "command": serve("host", f"127.0.0.1:{port}"), "expose": [port], "labels": labels}
    deploy(node, "modes", {"host": host, "none": {"network_mode": "none"}}).good()
    assert node.through_proxy("/", "host.test").text == "host\n"
    assert "eth0" not in inside(node, "modes/none", "cat /proc/net/dev")


def test_guest_follows_its_owner_through_restart_and_replacement(node):
    guest = {
        "network_mode": "service:vpn",
        "command": serve("guest"),
        "expose": [80],
        "labels": {"orca.domain": "g.test"},
    }

    def is_served():
        found = node.containers(service="pod/vpn")
        return (
            len(found) == 1
            and get(node, "pod/vpn", "127.0.0.1") == ["guest"]
            and node.through_proxy("/", "g.test").text == "guest\n"
        )

    deploy(node, "pod", {"vpn": {}, "guest": guest}).good()
    assert is_served()
    docker("kill", *node.containers(service="pod/vpn"))
    until(is_served, "the guest is in the restarted container's network")
    deploy(node, "pod", {"vpn": {"environment": {"V": "2"}}, "guest": guest}).good()
    until(lambda: len(node.containers(service="pod/vpn", every=True)) == 1, "the old owner is removed")
    until(is_served, "the guest is in the new container's network")
