"""How the doctor's findings are shown."""

import io

import msgspec

from node.monitoring.doctor.checks import fault_tolerance, find_problems
from orca.cli.monitoring.doctor import show
from orca.cli.output.console import Console
from orca.cli.output.text_layout import width_of
from orca.model.ids import StateRevision
from orca.model.monitoring.doctor import DoctorReply, LinkKind, NodeExamination
from orca.model.observation import Observation
from orca.model.units import WallMs
from tests.unit.node.monitoring.doctor.test_checks import IDS, cluster, link, report, without


def shown(nodes: list[NodeExamination], **settings: bool) -> str:
    observation = Observation(observer=IDS[0], at_ms=WallMs(0), state_revision=StateRevision(1))
    reply = DoctorReply(
        observation=observation, nodes=tuple(nodes), findings=find_problems(nodes), outlook=fault_tolerance(nodes)
    )
    console = Console(out=io.StringIO(), err=io.StringIO(), environ={})
    show(reply, console, **settings)
    assert isinstance(console.out, io.StringIO)
    return console.out.getvalue()


def test_healthy_cluster_shows_every_link_and_the_outlook() -> None:
    text = shown(cluster())
    assert "no problems found" in text
    assert "it tolerates 1 failure" in text
    assert text.count("0.5 ms") == 3 * 2 * 3
    assert "node1 *" in text
    tables = text.partition("no problems found")[0]
    assert all(width_of(line) <= 80 for line in tables.splitlines())


def test_problem_is_shown_with_the_command_that_fixes_it() -> None:
    text = shown(cluster(n1=without(IDS[0], IDS[1], LinkKind.UDP)))
    assert "closed" in text
    assert "error: node1 cannot reach node2" in text
    assert "fix: on node2: `iptables -I INPUT -p udp --dport 7946 -j ACCEPT`" in text


def test_node_without_a_report_is_shown_with_its_data_age() -> None:
    nodes = cluster()
    nodes[2] = msgspec.structs.replace(nodes[2], report=None, problem="no answer", heard_age_ms=90_000)
    assert "none, seen 1m30s ago" in shown(nodes)


def test_only_broken_links_are_shown_in_a_large_cluster_unless_all_are_requested() -> None:
    many = [msgspec.structs.replace(one, name=f"{one.name}-{n}") for n in range(12) for one in cluster()]
    many[0] = cluster(n1=without(IDS[0], IDS[1], LinkKind.MESH))[0]
    assert "72 node pairs; showing only broken links:" in shown(many)
    assert "closed" in shown(many)
    assert shown(many).count(" ms") < 10
    assert shown(many, shows_links=True).count("0.5 ms") > 100


def test_findings_of_ten_nodes_are_grouped_by_cause() -> None:
    ids = [f"n-{number}" for number in range(10)]
    nodes = []
    for node in ids:
        links = tuple(link(peer, LinkKind.UDP, "no response") for peer in ids if peer != node)
        own = report(node, links=links, is_gossip_sealed=False)
        nodes.append(NodeExamination(node=node, name=own.name, report=own))

    text = shown(nodes)
    assert len(find_problems(nodes)) == 100
    assert text.count("fix:") == 2
    assert "node8, node9 gossip is not encrypted" in text
    assert len(text.splitlines()) < 50
    assert shown(nodes, shows_links=True).count("fix:") == 11
