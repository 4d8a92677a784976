"""Read the restart policy, dependencies and update settings of a Compose service, and add its health check."""

import re
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from orca.model.ids import ServiceName
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.rollout import DeploySpec, UpdateOrder
from orca.model.spec.service import (
    DependencyCondition,
    DependencySpec,
    HttpCheck,
    ProbeSpec,
    RestartPolicy,
    RestartSpec,
    ServiceMode,
    ServiceSpec,
    WasmModule,
    plain_probes,
)
from orca.specs.compose.healthcheck import read_check
from orca.specs.compose.top_level_declarations import ComposeService
from orca.specs.compose.x_orca import refuse_conflict
from orca.specs.error_collector import shown
from orca.specs.service_file import needs_stop_first
from orca.specs.service_file_fields import make_deploy, read_deploy_fields
from orca.specs.typed_cursor import Item, Section

UPDATE_KEYS: Final = ("parallelism", "delay", "order", "failure_action")

UPDATE_IGNORED: Final = {
    "monitor": "a replica counts as healthy once its probes pass",
    "max_failure_ratio": "one failed replica stops the rollout",
}

_ON_FAILURE: Final = re.compile(r"on-failure(?::([0-9]{1,9}))?")

_DEADLINE_S_MAX: Final = 86_400.0

_RESTART_WORDS: Final = {
    "no": RestartPolicy.NEVER,
    "false": RestartPolicy.NEVER,  # YAML tools may rewrite a bare `no`
    "none": RestartPolicy.NEVER,
    "any": RestartPolicy.ALWAYS,
    "always": RestartPolicy.ALWAYS,
    "unless-stopped": RestartPolicy.ALWAYS,
}

_RESTART_CONDITIONS: Final = {"on-failure": RestartPolicy.ON_FAILURE, **_RESTART_WORDS}

_MODES: Final = {
    "replicated": (ServiceMode.REPLICATED, False),
    "global": (ServiceMode.GLOBAL, False),
    "replicated-job": (ServiceMode.REPLICATED, True),
    "global-job": (ServiceMode.GLOBAL, True),
}

_CONDITIONS: Final = {
    "service_started": DependencyCondition.STARTED,
    "service_healthy": DependencyCondition.HEALTHY,
    "service_completed_successfully": DependencyCondition.COMPLETED,
}


def with_lifecycle(
    spec: ServiceSpec,
    section: Section,
    deploy: Section | None,
    service: ComposeService,
    directives: Mapping[str, tuple[Item, str]],
    origins: dict[str, Item],
    *,
    block: Section | None = None,
) -> ServiceSpec:
    """Add probes, restart policy, update settings and dependencies. `directives` are the `orca.*` labels."""
    plain = _MODES["replicated"]
    mode, is_job = plain if deploy is None else deploy.read("mode", lambda one: one.choice(_MODES), plain)
    restart = read_restart(
        section, None if deploy is None else deploy.get("restart_policy"), completes=service.completes or is_job
    )
    is_wasm = isinstance(spec.source, WasmModule)
    if is_job:  # as in Swarm, a job that succeeded is never restarted
        policy = RestartPolicy.ON_FAILURE if restart.policy is RestartPolicy.ALWAYS else restart.policy
        restart = RestartSpec(policy=policy, attempts_max=restart.attempts_max)
    elif spec.schedule is not None or (is_wasm and not spec.ports and restart.policy is not RestartPolicy.ALWAYS):
        restart = msgspec.structs.replace(restart, may_finish=False)  # certainly a job
    elif spec.routes and restart.policy is RestartPolicy.ALWAYS:  # certainly not a one-shot
        restart = RestartSpec()
    # The HEALTHCHECK of an image is meant for its server, not for a migration that runs from the same image.
    healthcheck = None if service.completes or is_job or is_wasm or spec.schedule else Healthcheck()
    if (given := section.get("healthcheck")) is not None:
        healthcheck, origins["healthcheck"] = read_check(given), given
    rollout = _read_rollout(
        spec,
        None if deploy is None else deploy.get("update_config"),
        None if block is None else block.get("deploy"),
        service,
        healthcheck,
    )
    return msgspec.structs.replace(
        spec,
        **_read_health_label(directives, origins),
        healthcheck=healthcheck,
        restart=restart,
        stop_timeout_s=section.read("stop_grace_period", Item.duration, 10.0),
        mode=mode,
        deploy=rollout,
        depends_on=_read_dependencies(section, service, origins),
    )


def _read_rollout(
    spec: ServiceSpec, update: Item | None, item: Item | None, service: ComposeService, healthcheck: Healthcheck | None
) -> DeploySpec:
    """Combine `deploy.update_config` with `item`, the `deploy` of `x-orca`."""
    publishes = needs_stop_first(spec.ports, spec.resources, is_singleton=spec.singleton is not None)
    own = read_deploy_fields(item, spec.replicas)
    stops_first = own["order"] is UpdateOrder.STOP_FIRST if "order" in own else publishes
    plain = _update_fields(update, spec.replicas, publishes=stops_first)
    for field, value in own.items():
        if item and update and field != "deadline_s" and plain.get(field, value) != value:
            refuse_conflict(dict(item.entries())[field.removesuffix("_s")], update)
    for when in ("before", "after"):
        if when in own and own[when].service in service.names:
            own[when] = msgspec.structs.replace(own[when], service=service.names[own[when].service])
    rollout = make_deploy(plain | own, publishes=publishes)
    return rollout if "deadline_s" in own else _with_time_to_start(rollout, plain_probes(healthcheck).get("startup"))


def read_deploy(update: Item | None, replicas: int, *, publishes: bool) -> DeploySpec:
    """Read `deploy.update_config`. The default order is that of service files, not Docker's stop-first."""
    return make_deploy(_update_fields(update, replicas, publishes=publishes), publishes=publishes)


def _update_fields(update: Item | None, replicas: int, *, publishes: bool) -> dict[str, Any]:
    plain: dict[str, Any] = {}
    if update is not None:
        table = Section(update, UPDATE_KEYS, ignored=UPDATE_IGNORED, allows_extensions=True)
        order = table.read("order", lambda one: one.choice({o.value: o for o in UpdateOrder}), None)
        if order is not None:
            plain["order"] = order
        if (action := table.get("failure_action")) is not None:
            if action.choice({"pause": False, "rollback": False, "continue": True}):
                action.ignore("a failed rollout stops, as with `pause`")
            plain["auto_rollback"] = action.node.value == "rollback"
        if (delay := table.read("delay", Item.duration, None)) is not None:
            plain["min_healthy_time_s"] = delay
            plain["deadline_s"] = DeploySpec().deadline_s + delay
        parallelism = table.read("parallelism", Item.integer, None)
        if parallelism is not None:
            count = max(replicas, 1) if parallelism == 0 else parallelism
            stops_first = make_deploy(dict(plain), publishes=publishes).order is UpdateOrder.STOP_FIRST
            plain["max_unavailable" if stops_first else "max_surge"] = count
    return plain


def read_restart(section: Section, policy: Item | None, *, completes: bool) -> RestartSpec:
    """Read `deploy.restart_policy`, falling back to `restart`.

    Without either, a container that crashes is restarted, unlike in Docker. One that `completes`, because another
    service waits for that, is a job unless it asks for restarts.
    """
    spec = RestartSpec(policy=RestartPolicy.NEVER) if completes else RestartSpec(may_finish=True)
    given = section.get("restart")
    if given is not None and (word := given.text()):
        if match := _ON_FAILURE.fullmatch(word):
            spec = _restart(RestartPolicy.ON_FAILURE, int(match[1] or 0), completes=completes)
        elif word in _RESTART_WORDS:
            spec = _restart(_RESTART_WORDS[word], 0, completes=completes)
        else:
            given.refuse(f"unknown restart policy {shown(word)}", '"no", always, on-failure[:3], unless-stopped')
    if policy is None:
        return spec
    table = Section(
        policy,
        ("condition", "max_attempts"),
        ignored=dict.fromkeys(("delay", "window"), "the restart delay grows automatically from 1 s to 5 min"),
        allows_extensions=True,
    )
    chosen = table.read("condition", lambda one: one.choice(_RESTART_CONDITIONS), RestartPolicy.ALWAYS)
    attempts = table.read("max_attempts", Item.integer, 0)
    if attempts and chosen is not RestartPolicy.ON_FAILURE:
        policy.ignore("max_attempts only applies with condition: on-failure")
        attempts = 0
    return _restart(chosen, attempts, completes=completes)


def _restart(policy: RestartPolicy, attempts: int, *, completes: bool) -> RestartSpec:
    """Build an explicit policy. Zero `attempts` means no limit."""
    may_finish = policy is RestartPolicy.ON_FAILURE or (policy is RestartPolicy.NEVER and not completes)
    return RestartSpec(policy=policy, attempts_max=min(attempts, 10**6) or None, may_finish=may_finish)


def _read_dependencies(
    section: Section, service: ComposeService, origins: dict[str, Item]
) -> tuple[DependencySpec, ...]:
    """Read `depends_on`, a list or a table with conditions."""
    given = section.get("depends_on")
    found: list[DependencySpec] = []
    entries: list[tuple[str, Item]] = []
    if given is not None and given.is_table:
        entries = given.entries()
    elif given is not None:
        entries = [(text, item) for item in given.items() if (text := item.filled_text()) is not None]
    for name, item in entries:
        condition, is_required, restarts = DependencyCondition.STARTED, True, False
        if item.is_table:
            table = Section(item, ("condition", "required", "restart"), allows_extensions=True)
            restarts = table.read("restart", Item.boolean, False)
            condition = table.read("condition", lambda one: one.choice(_CONDITIONS), DependencyCondition.STARTED)
            is_required = table.read("required", Item.boolean, True)
        if name in service.inactive or name not in service.names:
            if not is_required:
                item.ignore(f"optional dependency {shown(name)} is not part of this deploy")
                continue
            if name in service.inactive:
                item.refuse(f"service {shown(name)} is disabled by its profiles", "a profile that includes it")
                continue
        origins[f"depends_on[{len(found)}]"] = item
        needed = service.names.get(name, ServiceName(name))
        found.append(DependencySpec(service=needed, condition=condition, is_required=is_required, restarts=restarts))
    return tuple(found)


def _with_time_to_start(deploy: DeploySpec, startup: ProbeSpec | None) -> DeploySpec:
    """Extend the deploy deadline past the start period, so that a slow start does not fail the rollout."""
    if startup is None:
        return deploy
    longest = startup.interval_s * startup.failure_threshold + startup.timeout_s
    return msgspec.structs.replace(deploy, deadline_s=max(deploy.deadline_s, min(longest + 30.0, _DEADLINE_S_MAX)))


def _read_health_label(orders: Mapping[str, tuple[Item, str]], origins: dict[str, Item]) -> dict[str, ProbeSpec]:
    """Build HTTP readiness and liveness probes from `orca.health`."""
    order = orders.get("orca.health")
    if order is None:
        return {}
    probe = ProbeSpec(check=HttpCheck(path=order[1]))
    origins["readiness"] = origins["liveness"] = order[0]
    return {"readiness": probe, "liveness": probe}


def waits_for_completion(item: Item) -> list[str]:
    """Return the services whose successful completion `item` waits for."""
    value = item.node.value
    given = value.get("depends_on") if isinstance(value, dict) else None
    if given is None or not isinstance(given.value, dict):
        return []
    found = []
    for name, entry in given.value.items():
        condition = entry.value.get("condition") if isinstance(entry.value, dict) else None
        if condition is not None and condition.value == "service_completed_successfully":
            found.append(name)
    return found
