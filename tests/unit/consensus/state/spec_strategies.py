"""Hypothesis strategies for service specs, including invalid ones."""

from typing import Any

from hypothesis import strategies as st

from consensus.state.commands import SpecEntry
from orca.model.spec.rollout import DeployStrategy, JobSpec
from orca.model.spec.scaling import ScaleSpec
from tests.support.consensus.desired_state import make_spec, template
from tests.unit.consensus.state.value_strategies import NAMES, ROUTES, mostly

JOBS: dict[str, Any] = {"before": JobSpec(command=("x",)), "after": JobSpec(command=("y",))}
SPECS = st.builds(
    make_spec,
    NAMES,
    st.sampled_from(["i:1", "i:2", "i:3"]),
    replicas=mostly(st.integers(0, 3), -1, 2**40),
    routes=ROUTES,
    scale=st.sampled_from(
        [None, None, *(ScaleSpec(copies_min=least, copies_max=3, cpu_percent=70) for least in (0, 1))]
    ),
    deploy=mostly(
        st.sampled_from(
            [{}, {"strategy": DeployStrategy.CANARY}, {"auto_rollback": True}, JOBS, JOBS | {"auto_rollback": True}]
        ),
        {"deadline_s": float("inf")},
        {"before_timeout_s": float("inf")},
        {"deadline_s": float("nan")},
    ),
)
ENTRIES = st.lists(SPECS, max_size=3).map(
    lambda specs: tuple(SpecEntry(spec=spec, template=template(spec)) for spec in specs)
)
