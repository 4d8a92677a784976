"""Thirty incidents that measure the wording of alerts. Do not read this package while changing the alerts.

The labels are model-labelled.
"""

from simulations.bench.system.incidents.fresh import apps
from simulations.bench.system.incidents.fresh.after_changes import GUILTY, HARMLESS
from simulations.bench.system.incidents.fresh.other_faults import OBSERVABLE, UNCHANGED

__all__ = ["INCIDENTS", "apps"]

INCIDENTS = (*GUILTY, *HARMLESS, *OBSERVABLE, *UNCHANGED)
