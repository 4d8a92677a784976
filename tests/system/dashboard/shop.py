"""A project with data, failover and a schedule, for nodes on one host.

It is made of WebAssembly modules, because each node keeps their volumes apart, while a Docker volume would be shared.
"""

import subprocess
from pathlib import Path

from tests.process.node.runtime.wasm.guests import HEAD, IMPORTS, SAY, answer, escape, printing, say
from tests.support.http_client import fetch
from tests.support.waiting import until

POOL_CONFIG = f"[failover]\nfile_bytes_max = {2**30}\n"
LICENSE = "license-4711"
STORE = f"""(module {IMPORTS}
  (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (memory (export "memory") 2)
  (data (i32.const 512) "orders")
  (data (i32.const 1024) "{escape(HEAD)}")
  {SAY}
  (func $copy (param $from i32) (param $to i32)
    (i32.store (i32.const 0) (i32.const 65536))
    (i32.store (i32.const 4) (i32.const 65536))
    (if (call $fd_read (local.get $from) (i32.const 0) (i32.const 1) (i32.const 16)) (then unreachable))
    (if (i32.load (i32.const 16)) (then (call $say (local.get $to) (i32.const 65536) (i32.load (i32.const 16))))))
  (func (export "_start")
    ;; Create the file in the first mount if need be, with the rights to read and write.
    (if (call $open (i32.const 3) (i32.const 0) (i32.const 512) (i32.const 6) (i32.const 1)
      (i64.const 66) (i64.const 0) (i32.const 0) (i32.const 32)) (then unreachable))
    {say(HEAD)}
    (call $copy (i32.load (i32.const 32)) (i32.const 1))
    (call $copy (i32.const 0) (i32.load (i32.const 32)))))"""
"""Responds with the file `orders` of its volume, and then appends the request's body to it."""
SERVICES = """
project = "shop"
failover = true

[[service]]
name = "web"
module = "web-{release}.wat"
port = 80
domain = "www.shop.test"
env = {{ LICENSE = "${{secrets.license}}" }}

[[service]]
name = "store"
module = "store.wat"
port = 80
domain = "store.shop.test"
volumes = ["orders:/data"]

[[service]]
name = "report"
module = "report.wat"
schedule = {{ cron = "30 3 29 2 *", time_zone = "Europe/Berlin" }}
"""


class Shop:
    """The project as its customers and its developers reach it, through `node`."""

    def __init__(self, node):
        self.node = node
        node.file("store.wat", STORE)
        node.file("report.wat", printing(("report sent",)))
        node.cli("secrets", "set", "shop/license", stdin=LICENSE.encode()).good()

    def deploy(self, release, status=200):
        self.node.file(f"web-{release}.wat", answer(f"status: {status}\n{HEAD}{release}"))
        self.node.cli("deploy", self.node.file("shop.toml", SERVICES.format(release=release))).good()

    def order(self, item, prefix=""):
        headers = {"host": f"{prefix}store.shop.test"}
        reply = fetch(self.node.ingress, "POST", "/", body=f"{item} ".encode(), headers=headers)
        assert reply.status == 200, reply.text

    def visit(self, prefix=""):
        return self.node.through_proxy("/cart", host=f"{prefix}www.shop.test")

    def expect(self, release, orders, prefix=""):
        """Wait until customers get this code and exactly this data. `prefix` selects a preview's domains."""

        def is_served():
            stored = self.node.through_proxy("/", host=f"{prefix}store.shop.test")
            return (self.visit(prefix).text, stored.text.split()) == (release, orders)

        until(is_served, f"{prefix}shop serves {release} with the orders {orders}")

    def failover(self):
        return next(view for view in self.node.read("status")["failover"] if view["project"] == "shop")


def unmount_pools(directory):
    """Unmount the pools and volumes that the nodes in `directory` have left behind, innermost first."""
    places = [line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()]
    for place in reversed(places):
        if Path(place).is_relative_to(directory):
            subprocess.run(["umount", "--lazy", place], check=True)
    for image in directory.glob("*/data/pool/pool.img"):
        image.unlink()
