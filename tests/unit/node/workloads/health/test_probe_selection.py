"""Docker health checks: merging the spec's with the image's, and the verdicts that result."""

import pytest
from msgspec.structs import replace

from node.runtime.image_identity import declared_healthcheck
from node.workloads.health.machine import BecameReady, BecameUnready, HealthMonitor, LivenessFailed, ProbeKind
from node.workloads.health.probe_selection import ProbeSet, on_new_volumes, probes_of
from orca.model.services.views import RolloutState
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.service import ExecCheck, MountSpec, ProbeSpec, TcpCheck
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.unit.node.workloads.health.test_machine import START, play

IMAGE = declared_healthcheck({"Healthcheck": {"Test": ["CMD-SHELL", "ok"], "Interval": 7 * 10**9, "Retries": 9}})
DATA = MountSpec(target="/data", source="data")
FAILING, PASSING = dict.fromkeys(ProbeKind, False), dict.fromkeys(ProbeKind, True)
UNHEALTHY = BecameUnready(reason="refused", is_unhealthy=True)


def monitor_of(**fields):
    probes = probes_of(make_spec(healthcheck=Healthcheck(command=("ok",), **fields)))
    monitor = HealthMonitor(None, probes.readiness, probes.liveness, START, probes.boot_s, probes.start_period)
    monitor.on_started()
    return monitor


def test_spec_overrides_the_image_which_overrides_dockers_defaults():
    probes = probes_of(make_spec(healthcheck=Healthcheck(retries=2)), IMAGE)
    check = ExecCheck(command=("/bin/sh", "-c", "ok"))
    assert probes.readiness == ProbeSpec(check=check, interval_s=7, timeout_s=30, failure_threshold=2)
    assert probes.liveness is None


def test_image_is_not_used_unless_the_spec_asks_for_it_and_has_no_readiness_probe():
    own, disabled = ProbeSpec(check=TcpCheck()), declared_healthcheck({"Healthcheck": {"Test": ["NONE"]}})
    assert probes_of(make_spec(), IMAGE) == ProbeSet(boot_s=120)
    assert probes_of(make_spec(healthcheck=Healthcheck()), disabled) == ProbeSet(boot_s=120)
    assert probes_of(make_spec(healthcheck=Healthcheck(), readiness=own), IMAGE).readiness == own


@pytest.mark.parametrize(
    ("fields", "first_s"), [({}, 30), ({"interval_s": 3600}, 60), ({"start_period_s": 40}, 5), ({"interval_s": 2}, 2)]
)
def test_check_on_a_new_volume_first_runs_when_docker_would_run_it(fields, first_s):
    spec = make_spec(healthcheck=Healthcheck(command=("ok",), **fields), mounts=(DATA,))
    cluster = Cluster()
    cluster.put(spec)
    probes = on_new_volumes(probes_of(spec), cluster.state, spec)
    monitor = HealthMonitor(None, probes.readiness, None, START, probes.boot_s, probes.start_period)
    monitor.on_started()
    assert play(monitor, 100, PASSING) == [(first_s, BecameReady())]


def test_rollout_on_the_same_volume_or_on_none_stays_fast():
    def is_patient(spec):
        return on_new_volumes(probes_of(spec), cluster.state, spec).start_period.is_patient

    check = Healthcheck(command=("ok",))
    stateless, update = make_spec("api", healthcheck=check), make_spec(image="web:2", healthcheck=check, mounts=(DATA,))
    cluster = Cluster()
    cluster.put(stateless, make_spec(healthcheck=check, mounts=(DATA,)))
    record = cluster.state.services["default/web"]
    cluster.state.services[record.id] = replace(record, rollout=replace(record.rollout, state=RolloutState.COMPLETED))
    assert not is_patient(record.spec)

    cluster.put(update)
    assert not is_patient(stateless)
    assert not is_patient(update)
    assert is_patient(replace(update, mounts=(replace(DATA, source="other"),)))


def test_failures_count_only_after_the_start_period_and_never_kill():
    monitor = monitor_of(interval_s=10, start_period_s=600)
    assert play(monitor, 10_000, FAILING) == [(620, UNHEALTHY)]
    assert [change for _, change in play(monitor, 10_010, PASSING)] == [BecameReady()]


def test_success_is_noticed_within_the_start_interval_and_ends_the_start_period():
    monitor = monitor_of(interval_s=60, retries=1, start_period_s=600, start_interval_s=2)
    assert play(monitor, 100, FAILING) == []
    assert [change for _, change in play(monitor, 102, PASSING)] == [BecameReady()]
    assert [change for _, change in play(monitor, 162, FAILING)] == [UNHEALTHY]


def test_requested_restart_waits_for_the_start_period():
    seen = play(monitor_of(interval_s=10, start_period_s=600, restarts=True), 10_000, FAILING)
    assert seen == [(620, UNHEALTHY), (630, LivenessFailed(reason="refused"))]
