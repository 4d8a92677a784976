"""Build a proxy from the node's configuration."""

from collections.abc import Callable
from pathlib import Path

from node.proxy.access_log import open_access_log
from node.proxy.capacity import clients_max_here
from node.proxy.limits import ProxyLimits
from node.proxy.server import ProxyServer
from orca.config import ProxySection
from orca.errors import InvalidConfigError
from orca.timing.clock_rng_ids import Clock, Rng


def make_single_proxy(
    config: ProxySection,
    directory: Path,
    clock: Clock,
    rng: Rng,
    make: Callable[..., ProxyServer] = ProxyServer,
    *,
    processes: int = 1,
) -> ProxyServer:
    """Build the proxy that `config` describes, using `make`; `directory` is the node's data directory.

    It is one of `processes` that share the host's capacity. Raises InvalidConfigError.
    """
    connections_max = clients_max_here(processes)
    log = open_access_log(config.access_log, directory, shows_queries=config.access_log_queries)
    proxy = make(
        clock,
        rng,
        limits=ProxyLimits(
            connections_max=connections_max,
            connections_per_client=config.connections_per_client or connections_max,
            handshakes_max=max(ProxyLimits().handshakes_max, connections_max // 8),
            stop_timeout_s=config.stop_timeout_s,
        ),
        trusted_networks=config.trusted_proxies,
        hears_prefaces=config.proxy_protocol,
        access_log=log,
    )
    if config.not_found_page:
        try:
            proxy.set_not_found_page(Path(config.not_found_page).read_bytes())
        except OSError as error:
            raise InvalidConfigError(
                f"cannot read proxy.not_found_page {config.not_found_page!r}: {error.strerror or error}"
            ) from error
    return proxy
