"""A container gets no traffic until it listens."""

import pytest

from node.workloads.health.machine import BecameReady, BecameUnready, HealthMonitor, PortWait, ProbeKind, StartPeriod
from node.workloads.health.probe_selection import needs_new_probes, probes_of, with_port_wait
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.ingress import IngressSpec, RelayedPort
from orca.model.spec.service import ExecCheck, HttpCheck, PortSpec, ProbeSpec, RouteSpec, TcpCheck
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes, volumes

PORTS = (PortSpec(port=80), PortSpec(port=81))
MAIN, SECOND = RouteSpec(domain="a.test"), RouteSpec(domain="b.test", port=81)
HTTP, COMMAND = ProbeSpec(check=HttpCheck(path="/")), ProbeSpec(check=ExecCheck(command=("true",)))


@pytest.mark.parametrize(
    ("fields", "in_update", "afterwards"),
    [
        ({"routes": (MAIN,)}, (80,), (80,)),
        ({"routes": (MAIN,), "readiness": COMMAND}, (80,), (80,)),
        ({"routes": (MAIN,), "readiness": HTTP}, None, None),
        ({"routes": (MAIN,), "readiness": ProbeSpec(check=TcpCheck())}, (80,), None),
        ({"routes": (SECOND,), "readiness": HTTP}, (81,), (81,)),
        ({"routes": (MAIN, SECOND)}, (80, 81), (80, 81)),
        ({"routes": (MAIN, SECOND), "readiness": HTTP}, (81,), None),
        ({"ingress": IngressSpec(tcp=(RelayedPort(listen=9000, port=81),))}, (81,), (81,)),
        ({"healthcheck": Healthcheck(), "mounts": volumes("data")}, None, None),
        ({}, None, None),
    ],
)
def test_update_needs_every_routed_port_and_a_restart_any(fields, in_update, afterwards):
    assert port_waits(**fields) == (
        in_update and PortWait(ports=in_update, accept_wait_s=30),
        afterwards and PortWait(ports=afterwards, needs_all=False, patience_s=120),
    )


def test_update_of_a_compose_backend_waits_a_while_for_an_exposed_port():
    assert port_waits(healthcheck=Healthcheck()) == (
        PortWait(ports=(80, 81), needs_all=False, patience_s=30, accept_wait_s=30),
        None,
    )


def port_waits(**fields):
    """Return the wait of a replica that starts during an update, and of one that starts after it."""
    cluster, spec = ThreeNodes.running(make_spec()), make_spec(image="web:2", ports=PORTS, **fields)
    cluster.put(spec)
    in_update = with_port_wait(probes_of(spec), spec, cluster.record()).port_wait
    cluster.settle()
    return in_update, with_port_wait(probes_of(spec), spec, cluster.record()).port_wait


def transitions(monitor, opens_at):
    """Run for a minute in which only the port's probe can fail. Return the transitions with their times."""
    found = [(0, transition) for transition in monitor.on_started()]
    while (now := monitor.deadline()) < 60:
        for kind in monitor.due(now):
            ok = kind is not ProbeKind.PORT or now >= opens_at
            found += [(now, change) for change in monitor.on_result(kind, ok, "refused", now) or monitor.explain(now)]
            monitor.check_invariants()
    return [(int(at), transition) for at, transition in found]


@pytest.mark.parametrize(
    ("startup", "readiness", "period"),
    [(None, None, None), (COMMAND, None, None), (None, COMMAND, StartPeriod(length_s=0, interval_s=5))],
)
def test_replica_says_what_it_waits_for_and_is_ready_when_the_port_opens(startup, readiness, period):
    found = transitions(HealthMonitor(startup, readiness, None, 0, 120, period, PortWait(ports=(80,))), 15)
    assert found[-2:] == [(1, BecameUnready(reason="refused")), (15, BecameReady())]
    assert (0, BecameReady()) not in found


def test_gate_with_patience_gives_up_and_probes_no_more():
    monitor = HealthMonitor(None, None, None, 0, port_wait=PortWait(ports=(80,), patience_s=30))
    assert transitions(monitor, 1000)[-1] == (30, BecameReady())
    assert monitor.is_over()


def test_corrected_route_reaches_a_replica_that_waits_for_the_wrong_port():
    wrong, right = make_spec(ports=PORTS, routes=(SECOND,)), make_spec(ports=PORTS, routes=(MAIN,))
    assert needs_new_probes(wrong, right, is_ready=False)
    assert not needs_new_probes(wrong, right, is_ready=True)


def test_adopted_replica_with_a_wrong_route_stays_in_service_unless_it_was_never_rolled_out():
    def last_transition():
        port_wait = with_port_wait(probes_of(spec), spec, cluster.record(), age_s=3600).port_wait
        return transitions(HealthMonitor(None, None, None, 0, port_wait=port_wait), 1000)[-1]

    cluster, spec = ThreeNodes.running(), make_spec(ports=PORTS, routes=(SECOND,))
    cluster.put(spec)
    assert last_transition() == (1, BecameUnready(reason="refused"))
    cluster.settle()
    assert last_transition() == (0, BecameReady())
