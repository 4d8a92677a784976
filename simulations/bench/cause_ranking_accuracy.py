"""Measure how often an error message gets the right first cause: `python -m simulations.bench causes`.

Every recorded incident in `simulations.bench.incidents` is diagnosed without and with the language model, which needs
the `ai` extra and `orca model get`. The incidents are model-labelled. `simulations.bench.system.incidents` measures
the whole diagnosis on live services.
"""

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import trio

from node.alerts.diagnosis.model_classification import chosen_kind, classification_request
from node.alerts.local_model.driver import LocalModel
from node.core.clock_and_ids import SystemClock
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.model.alert import AlertView, CauseKind
from simulations.bench.incidents import SETS, Incident, diagnosed_alert, diagnosis_of, read_incidents
from simulations.bench.report import Measurement, print_progress, show

TIMEOUT_S: Final = 240.0


def right_first(incidents: Sequence[Incident], diagnose: Callable[[Incident], AlertView]) -> int:
    """Count the incidents whose first cause is right."""
    return sum(one.cause in {(first := diagnose(one).causes[0]).kind.value, first.cause} for one in incidents)


async def _guesses(incidents: Sequence[Incident]) -> dict[str, CauseKind | None] | None:
    """Return the model's choice for each line that a node would ask it about, or None without a model."""
    model, found = LocalModel(AiSection(), SystemClock(), random.Random(1)), {}
    lines = [diagnosis.line for one in incidents if (diagnosis := diagnosis_of(one)).needs_model]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(model.run)
        try:
            for line in lines:
                found[line] = chosen_kind((await model.complete(classification_request(line), TIMEOUT_S)).text)
        except NotAvailableError as error:
            print_progress(f"causes: {error.message}")
            return None
        finally:
            nursery.cancel_scope.cancel()
    return found


def main() -> list[Measurement]:
    """Measure the accuracy in percent for each set and method."""
    lines = []
    for name in SETS:
        incidents = read_incidents(name)
        ways = {"without the model": right_first(incidents, diagnosed_alert)}
        if (guesses := trio.run(_guesses, incidents)) is not None:
            ways["with the model"] = right_first(incidents, partial(diagnosed_alert, guesses=guesses))
        for way, count in ways.items():
            what = f"{name.replace('_', ' ')} ({len(incidents)}), {way}: right cause first"
            lines.append(Measurement(bench="causes", what=what, unit="%", result=100 * count / len(incidents)))
    return lines


if __name__ == "__main__":
    show(main())
