"""Forty incidents on one node. The labels are model-labelled.

The diagnosis has not been tuned on the thirty of `after_changes` and `other_faults`, which `labels.toml` and the
manual's figures describe. Do not read them while changing the alerts.
"""

from simulations.bench.system.incidents import shop
from simulations.bench.system.incidents.catalog import apps
from simulations.bench.system.incidents.catalog.after_changes import GUILTY, HARMLESS
from simulations.bench.system.incidents.catalog.common_mistakes import MISTAKES
from simulations.bench.system.incidents.catalog.other_faults import OBSERVABLE, UNCHANGED

INCIDENTS = (*GUILTY, *HARMLESS, *OBSERVABLE, *UNCHANGED, *MISTAKES)
IMAGES = (*apps.IMAGES, *shop.IMAGES)
