"""Bridged packets pass through iptables on Orca's bridges, and on no others that did not before."""

import pytest

from node.network import bridge_setup
from node.network.bridge_setup import Bridges


@pytest.mark.parametrize("has_module", [True, False])
async def test_missing_module_is_loaded_or_else_reported(tmp_path, monkeypatch, has_module):
    sysctls, commands = tmp_path / "bridge", []

    async def run(command, _text=""):
        commands.append(" ".join(command))
        if command[0] == "modprobe" and has_module:
            sysctls.mkdir()
        return has_module or ""

    async def no_ports(_command):
        return ""

    monkeypatch.setattr(bridge_setup, "SYSCTLS", sysctls)
    monkeypatch.setattr(bridge_setup, "succeeds", run)
    monkeypatch.setattr(bridge_setup, "run_command", no_ports)
    bridges = Bridges()
    await bridges.prepare({"br-1"}, {"br-1"})
    await bridges.prepare({"br-2"}, {"br-1", "br-2"})
    assert commands.count("modprobe br_netfilter") == (1 if has_module else 2)  # it may be installed meanwhile
    assert bridges.unfiltered == (set() if has_module else {"br-1", "br-2"})
    assert ("ip link set br-2 type bridge nf_call_iptables 1" in commands) is has_module
    assert [one.read_text() for one in sysctls.glob("*")] == (["0"] * 3 if has_module else [])
