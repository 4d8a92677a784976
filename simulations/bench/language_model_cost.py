"""Measure the cost of an alert summary: `python -m simulations.bench model`. Needs the `ai` extra and a model."""

import trio

from simulations.bench.report import Measurement, show
from simulations.bench.summaries.runner import by_model, cost_of
from simulations.bench.summaries.unfamiliar_logs import log_cases


def main() -> list[Measurement]:
    """Measure the installed model."""
    return cost_of(trio.run(by_model, log_cases("test"), None))


if __name__ == "__main__":
    show(main())
