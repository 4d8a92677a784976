"""Build a proxy from the node's configuration."""

from collections.abc import Callable
from pathlib import Path

from node.proxy.access_log import open_access_log
from node.proxy.limits import ProxyLimits
from node.proxy.server import ProxyServer
from orca.config import ProxySection
from orca.errors import InvalidConfigError
from orca.timing.clock_rng_ids import Clock, Rng


def make_single_proxy(
    config: ProxySection, directory: Path, clock: Clock, rng: Rng, make: Callable[..., ProxyServer] = ProxyServer
) -> ProxyServer:
    """Build the proxy that `config` describes, using `make`; `directory` is the node's data directory.

    Raises InvalidConfigError.
    """
    log = open_access_log(config.access_log, directory, shows_queries=config.access_log_queries)
    proxy = make(
        clock,
        rng,
        limits=ProxyLimits(
            connections_per_client=config.connections_per_client or ProxyLimits().connections_max,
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
