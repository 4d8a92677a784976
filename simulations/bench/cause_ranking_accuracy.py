"""Measure how often an error message gets the right first cause: `python -m simulations.bench causes`.

The incidents in `simulations.bench.incidents` are model-labelled. `simulations.bench.system.incidents` measures the
whole diagnosis on live services.
"""

from collections.abc import Callable, Sequence

from orca.model.alerts.views import AlertView
from simulations.bench.incidents import SETS, Incident, diagnosed_alert, read_incidents
from simulations.bench.report import Measurement, show


def right_first(incidents: Sequence[Incident], diagnose: Callable[[Incident], AlertView]) -> int:
    """Count the incidents whose first cause is right."""
    return sum(one.cause in {(first := diagnose(one).causes[0]).kind.value, first.cause} for one in incidents)


def main() -> list[Measurement]:
    """Measure the accuracy in percent for each set."""
    lines = []
    for name in SETS:
        incidents = read_incidents(name)
        what = f"{name.replace('_', ' ')} ({len(incidents)}): right cause first"
        share = right_first(incidents, diagnosed_alert) / len(incidents)
        lines.append(Measurement(bench="causes", what=what, unit="%", result=100 * share))
    return lines


if __name__ == "__main__":
    show(main())
