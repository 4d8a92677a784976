"""Findings about CAs that expire soon. No I/O."""

from collections.abc import Iterator
from typing import Final

from node.cluster.pki.ca_expiry import CaEnds
from node.cluster.pki.cluster_ca import show_time
from node.monitoring.alert_rules.cluster import CA_ERROR_S, CA_WARNING_S
from orca.model.events import Severity
from orca.model.monitoring.doctor import Finding
from orca.model.units import WallMs

_CLUSTER_FIX: Final = (
    "while all nodes are up, run `orca ca rotate`; then give API clients the new CA certificate, and replace unused "
    "join tokens"
)
_INGRESS_FIX: Final = (
    "run `orca ca rotate --ingress` when you can install the new CA on the clients that trust it, because they reject "
    "the ingress until then; domains with ACME or their own certificates are not affected"
)


def ca_findings(ends: CaEnds, now_ms: WallMs) -> Iterator[Finding]:
    """Report each CA that has expired, or soon will."""
    for subject, ends_at_ms, effect, fix in (
        ("cluster CA", ends.cluster_ms, "nodes cannot connect to each other", _CLUSTER_FIX),
        ("ingress CA", ends.ingress_ms, "clients reject the certificates that it has signed", _INGRESS_FIX),
    ):
        if ends_at_ms is None or (left_s := (ends_at_ms - now_ms) / 1000) > CA_WARNING_S:
            continue
        yield Finding(
            severity=Severity.ERROR if left_s <= CA_ERROR_S else Severity.WARNING,
            subject=subject,
            message=f"{'expires' if left_s > 0 else 'expired'} at {show_time(ends_at_ms)}; from then on, {effect}",
            mend=fix,
        )
