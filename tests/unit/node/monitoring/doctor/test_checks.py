"""Doctor checks name each fault with its fix, and find nothing in a healthy cluster."""

from typing import Any

import msgspec
import pytest

from node.monitoring.doctor.checks import fault_tolerance, find_problems
from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import (
    Finding,
    HostReport,
    LinkKind,
    LinkView,
    ModelReport,
    NetworkLimit,
    NodeExamination,
    NodeReport,
    PathKind,
    PathView,
    TunnelReport,
)
from orca.model.network.firewall import Firewall
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.nodes.disk_usage import DiskView
from orca.model.nodes.facts import RuntimeState
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs

NOW, DAY_MS = WallMs(1_000_000_000_000), 86_400_000
IDS = [NodeId(f"n-{number}") for number in (1, 2, 3)]
PORTS = {LinkKind.UDP: 7946, LinkKind.TCP: 7946, LinkKind.MESH: 6881}


def link(peer: NodeId, kind: LinkKind, problem: str = "") -> LinkView:
    rtt_ms = None if problem else 0.5
    return LinkView(peer=peer, kind=kind, address=f"10.0.0.9:{PORTS[kind]}", rtt_ms=rtt_ms, problem=problem)


def report(node: NodeId, **fields: Any) -> NodeReport:
    plain: dict[str, Any] = {
        "node": node,
        "name": node.replace("n-", "node"),
        "version": "0.1.0",
        "at_ms": NOW,
        "links": tuple(link(peer, kind) for peer in IDS if peer != node for kind in LinkKind),
        "runtimes": (RuntimeState(kind=RuntimeKind.DOCKER, is_available=True),),
        "disks": (DiskView(path="/var/lib/orca", free_bytes=50 * 2**30, total_bytes=100 * 2**30),),
        "store_bytes": 1,
        "store_bytes_max": 100,
        "certificate_starts_at_ms": WallMs(NOW - 10 * DAY_MS),
        "certificate_ends_at_ms": WallMs(NOW + 80 * DAY_MS),
        "host": HostReport(firewalls=(Firewall(program="iptables"),)),
    }
    return NodeReport(**{**plain, **fields})


def cluster(**changed: dict[str, Any]) -> list[NodeExamination]:
    """Three nodes that are well, but for the fields of the reports that are given: `n1={...}`."""
    made = []
    for number, node in enumerate(IDS, 1):
        one = report(node, **changed.get(f"n{number}", {}))
        made.append(NodeExamination(node=node, name=one.name, report=one, is_voter=True))
    return made


def only(nodes: list[NodeExamination]) -> Finding:
    (finding,) = find_problems(nodes)
    return finding


def without(node: NodeId, peer: NodeId, kind: LinkKind, problem: str = "no answer within 2 s") -> dict[str, Any]:
    """The links of `node` with one of them broken."""
    whole = report(node).links
    return {"links": tuple(link(peer, kind, problem) if (one.peer, one.kind) == (peer, kind) else one for one in whole)}


def test_healthy_cluster_has_no_findings() -> None:
    assert find_problems(cluster()) == ()


def test_one_way_link_is_reported_with_the_command_that_opens_it() -> None:
    found = only(cluster(n1=without(IDS[0], IDS[1], LinkKind.UDP)))
    assert (found.severity, found.subject) == (Severity.ERROR, "node1")
    assert "cannot reach node2 over gossip (UDP)" in found.message
    assert "one-way link" in found.message
    assert found.mend.startswith("on node2: `iptables -I INPUT -p udp --dport 7946 -j ACCEPT`")


def test_link_closed_both_ways_is_reported_by_both_ends() -> None:
    nodes = cluster(n1=without(IDS[0], IDS[1], LinkKind.MESH), n2=without(IDS[1], IDS[0], LinkKind.MESH))
    assert [(one.subject, "neither direction" in one.message) for one in find_problems(nodes)] == [
        ("node1", True),
        ("node2", True),
    ]
    assert "-p tcp --dport 6881" in find_problems(nodes)[0].mend


def test_mesh_dialable_from_one_side_works_and_is_reported() -> None:
    links = tuple(
        msgspec.structs.replace(one, problem="no answer in 2 s")
        if (one.peer, one.kind) == (IDS[1], LinkKind.MESH)
        else one
        for one in report(IDS[0]).links
    )
    found = only(cluster(n1={"links": links}))
    assert (found.severity, found.subject) == (Severity.WARNING, "node1")
    assert "cannot connect to node2 over the mesh (TCP)" in found.message
    assert "one-way link" in found.message
    assert "-p tcp --dport 6881" in found.mend


def test_rejected_certificate_is_not_blamed_on_a_firewall() -> None:
    nodes = cluster(n1=without(IDS[0], IDS[1], LinkKind.MESH, "its certificate is not listed"))
    assert "iptables" not in only(nodes).mend


def test_node_without_a_report_is_listed_once_with_reachability_and_last_contact() -> None:
    nodes = cluster()
    gone = NodeExamination(node=IDS[2], name="node3", problem="no answer within 5 s", heard_age_ms=90_000)
    broken = {"links": tuple(link(one.peer, one.kind, "x") for one in report(IDS[0]).links if one.peer == IDS[2])}
    found = only([cluster(n1=broken)[0], nodes[1], gone])
    assert "no answer within 5 s" in found.message
    assert "last seen 1m30s ago" in found.message
    assert "reachable from node2:" in found.mend


@pytest.mark.parametrize(
    ("offset_ms", "error_ms", "severity"),
    [(1_500, 0, None), (2_500, 0, Severity.WARNING), (2_500, 1_000, None), (-90_000, 5, Severity.ERROR)],
)
def test_clock_skew_beyond_the_measurement_error_is_detected(
    offset_ms: int, error_ms: int, severity: Severity | None
) -> None:
    nodes = cluster()
    nodes[1] = msgspec.structs.replace(nodes[1], clock_offset_ms=offset_ms, clock_error_ms=error_ms)
    found = find_problems(nodes)
    assert [one.severity for one in found] == ([] if severity is None else [severity])
    assert all(one.subject == "node2" and "timedatectl" in one.mend for one in found)


def test_observer_is_the_one_whose_clock_is_off_when_all_others_agree() -> None:
    nodes = cluster()
    nodes[1:] = [msgspec.structs.replace(one, clock_offset_ms=-30_000) for one in nodes[1:]]
    assert "its clock is 30s ahead" in only(nodes).message
    assert only(nodes).subject == "node1"


@pytest.mark.parametrize(
    ("fields", "severity", "words"),
    [
        ({"runtimes": (RuntimeState(kind=RuntimeKind.DOCKER, is_available=False, reason="refused"),)},
         Severity.WARNING, "docker is unavailable: refused"),
        ({"runtimes": (RuntimeState(kind=RuntimeKind.WASM, is_available=False, reason="no module"),)},
         Severity.WARNING, "wasm is unavailable: no module"),
        ({"disks": (DiskView(path="/d", free_bytes=5, total_bytes=100),)}, Severity.WARNING, "5% of the disk"),
        ({"disks": (DiskView(path="/d", free_bytes=1, total_bytes=100),)}, Severity.ERROR, "1% of the disk"),
        ({"store_bytes": 80}, Severity.WARNING, "store is 80% full"),
        ({"certificate_ends_at_ms": WallMs(NOW + DAY_MS)}, Severity.WARNING, "expires in 1d"),
        ({"certificate_ends_at_ms": WallMs(NOW - 60_000)}, Severity.ERROR, "its certificate expired 1m ago"),
        ({"is_gossip_sealed": False}, Severity.WARNING, "gossip is not encrypted"),
        ({"names_problem": "no iptables"}, Severity.WARNING, "services on the same host: no iptables"),
        ({"engine": ContainerEngine(is_podman=True), "names_problem": "x"}, Severity.WARNING, "uses Podman"),
        ({"engine": ContainerEngine(is_rootless=True)}, Severity.WARNING, "uses rootless Docker"),
        ({"version": "0.0.9"}, Severity.INFO, "older release than the newest in the cluster (0.1.0)"),
    ],
)  # fmt: skip
def test_each_node_problem_is_reported_with_its_fix(fields: dict[str, Any], severity: Severity, words: str) -> None:
    found = only(cluster(n2=fields))
    assert (found.severity, found.subject) == (severity, "node2")
    assert words in found.message
    assert found.mend


def test_releases_are_compared_as_numbers() -> None:
    assert (
        "0.10.0" in only(cluster(n1={"version": "0.9.0"}, n2={"version": "0.10.0"}, n3={"version": "0.10.0"})).message
    )


def test_most_severe_comes_first() -> None:
    nodes = cluster(n1={"version": "0.0.9"}, n2={"store_bytes": 80}, n3={"certificate_ends_at_ms": WallMs(NOW - 1)})
    assert [one.severity for one in find_problems(nodes)] == [Severity.ERROR, Severity.WARNING, Severity.INFO]


def voters(living: int, dead: int, others: int = 0) -> list[NodeExamination]:
    made = [NodeExamination(node=NodeId(f"n-{n}"), name=f"node{n}", is_voter=True) for n in range(living + dead)]
    made[living:] = [msgspec.structs.replace(one, problem="dead") for one in made[living:]]
    return made + [NodeExamination(node=NodeId(f"w-{n}"), name=f"other{n}") for n in range(others)]


@pytest.mark.parametrize(
    ("nodes", "words"),
    [
        (voters(1, 0), "nothing can be deployed, scaled or rescheduled until it returns. Join 2"),
        (voters(1, 0, others=1), "Join 1 more node to"),
        (voters(3, 0), "3 voters and requires 2: it tolerates 1 failure"),
        (voters(5, 0), "tolerates 2 failures"),
        (voters(2, 1), "2 of 3 voters are reachable and all are required"),
        (voters(1, 2), "Quorum is lost: 1 of 3 voters are reachable and 2 are required"),
    ],
)  # fmt: skip
def test_outlook_describes_the_effect_of_a_node_failure(nodes: list[NodeExamination], words: str) -> None:
    assert words in " ".join(fault_tolerance(nodes))


def test_late_reports_are_not_taken_for_a_lost_quorum() -> None:
    outlook = " ".join(fault_tolerance(voters(1, 2), has_quorum=True))
    assert "The quorum works" in outlook
    assert "recover" not in outlook


def test_silent_tunnel_is_blamed_on_the_firewall_only_if_both_ends_are_configured() -> None:
    silent = PathView(peer=IDS[1], kind=PathKind.RELAY, address="10.0.0.2:6882", problem="no response", fix="open it")
    first = {"tunnel": TunnelReport(paths=(silent,))}
    configured = TunnelReport(paths=(PathView(peer=IDS[0], kind=PathKind.VXLAN, address="10.0.0.1:6882"),))
    finding = only(cluster(n1=first, n2={"tunnel": configured}))
    assert (finding.severity, finding.subject, finding.mend) == (Severity.WARNING, "node1", "open it")
    finding = only(cluster(n1=first, n2={"tunnel": TunnelReport(problem="no `wg`", fix="install it")}))
    assert (finding.severity, finding.subject, finding.mend) == (Severity.WARNING, "node2", "on node2: install it")


def test_network_limit_is_reported_even_on_a_single_node():
    limited = TunnelReport(limits=(NetworkLimit(problem="no br_netfilter", fix="load it"),))
    finding = only(cluster(n1={"tunnel": limited})[:1])
    assert (finding.message, finding.mend) == ("no br_netfilter", "on node1: load it")


def test_nodes_that_trust_every_local_user_share_one_warning_with_the_fix():
    reports = [report(node, trusts_all_local_users=node != IDS[1]) for node in IDS]
    (finding,) = find_problems([NodeExamination(node=one.node, name=one.name, report=one) for one in reports])
    assert (finding.severity, finding.subject) == (Severity.WARNING, "node1, node3")
    assert 'trust_loopback = "admins"' in finding.mend


def test_voter_with_a_full_disk_is_not_counted():
    nodes = cluster(n3={"store_problem": "the disk is full"})
    assert (only(nodes).severity, only(nodes).subject) == (Severity.ERROR, "node3")
    assert "2 of 3 voters can store changes and all are required" in fault_tolerance(nodes)[1]


def test_lost_address_is_named_and_no_firewall_is_blamed() -> None:
    broken = {"links": tuple(link(IDS[2], kind, "no response") for kind in LinkKind)}
    moved = {"address_problem": "its host no longer has 10.0.0.9", "dial_problem": "peers cannot connect"}
    (finding,) = find_problems(cluster(n1=broken, n2=broken, n3=moved))
    assert (finding.subject, finding.message) == ("node3", moved["address_problem"])
    assert "--advertise" in finding.mend


def test_failing_model_is_a_warning_and_an_untested_one_is_a_note():
    working = ModelReport(file="/models/my model.gguf")
    assert not find_problems(cluster(n2={"model": working}))

    untested = msgspec.structs.replace(working, problem="the reason")
    assert only(cluster(n2={"model": untested})).severity is Severity.INFO

    finding = only(cluster(n2={"model": msgspec.structs.replace(untested, is_fault=True)}))
    assert (finding.severity, finding.subject) == (Severity.WARNING, "node2")
    assert finding.message.endswith("the reason")
    assert "`orca model get --local '/models/my model.gguf'`" in finding.mend


@pytest.mark.parametrize(
    ("times_ms", "messages"), [((45, 184, 160), []), ((170, 184, 160), ["has a 160 ms round trip to node2"])]
)
def test_peer_is_distant_only_if_every_probe_is_slow(times_ms, messages):
    links = [
        msgspec.structs.replace(link(IDS[1], kind), rtt_ms=rtt_ms)
        for kind, rtt_ms in zip(LinkKind, times_ms, strict=True)
    ]
    findings = find_problems(cluster(n1={"links": tuple(links)}))
    assert [finding.message for finding in findings] == messages
