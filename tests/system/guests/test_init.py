"""`orca init` on fresh Debian servers, where it has to install Docker and WireGuard, and which have no Python."""

import pytest

from tests.support.guests import BUSYBOX_IMAGE, IMPORT_BUSYBOX, bare_guests
from tests.support.waiting import until

pytestmark = pytest.mark.guests

SERVICE = """
[[service]]
name = "on-{node}"
image = "{image}"
pull = "never"
command = ["sh", "-ec", "echo {node} >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"]
port = 8080
placement.node = "{node}"
"""


def test_init_installs_the_packages_and_forms_a_working_cluster(tmp_path):
    with bare_guests() as (guests, orca):
        for guest in guests:
            assert not guest.shell("for one in btrfs dockerd python3 wg rsync orca; do command -v $one || true; done")

        done = orca("init", *(f"root@{guest.address}" for guest in guests), "--yes").good()

        print(done)  # noqa: T201 - shown by `pytest -rP`
        members = orca("nodes", "--json").good().json()["members"]
        assert {one["name"]: one["state"] for one in members} == {"g1": "alive", "g2": "alive"}
        for guest in guests:
            assert guest.shell("systemctl is-enabled orca docker").split() == ["enabled", "enabled"]
            assert guest.shell("btrfs --version").startswith("btrfs-progs")
            guest.shell(IMPORT_BUSYBOX)
            (tmp_path / "service.toml").write_text(SERVICE.format(node=guest.name, image=BUSYBOX_IMAGE))
            orca("deploy", str(tmp_path / "service.toml")).good()
        request = ("exec", "on-g1", "--", "wget", "-q", "-O", "-", "http://on-g2:8080/")
        until(lambda: orca(*request).out == "g2\n", "a replica reaches the other host", 300)
        assert guests[0].shell("wg show orca0 peers")
