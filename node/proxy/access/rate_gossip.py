"""Periodically report busy rate limit keys to other nodes (see `cluster_rate_limit`)."""

from collections.abc import Callable, Sized

import trio

from node.proxy.access.cluster_rate_limit import SPAN_S, ClusterRates, RateReport


class RateReporter:
    """Publishes rates with `tell`; `others` returns the other live nodes. An empty report retracts the last one."""

    def __init__(self, demand: ClusterRates, tell: Callable[[RateReport], None], others: Callable[[], Sized]) -> None:
        self._demand = demand
        self._publish = tell
        self._others = others

    async def run(self) -> None:
        """Report once per span until cancelled."""
        while True:
            await trio.sleep(SPAN_S)
            if not self._demand.is_quiet:
                self._publish(self._demand.end_span(1 + len(self._others())))
