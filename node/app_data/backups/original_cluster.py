"""Look for the cluster that a backup was made of, before a restore acts beside it."""

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import structlog
import trio

from consensus.state.cluster import ClusterState
from consensus.state.records.nodes import NodeRecord
from node.app_data.backups.repository.bootstrap import RepositorySource
from node.app_data.backups.repository.read_only import ReadOnlyRestic
from node.cluster.pki.cluster_ca import certified_key, identity_in, is_signed_by, load_certificate
from node.core.network.listen_addresses import split_host_port
from node.mesh.credentials_interface import JOIN_ALPN, client_context
from node.mesh.tls_socket import connect
from orca.config import GossipBackend, NodeConfig
from orca.errors import ConflictError, InvalidConfigError, OrcaError, RuntimeUnavailableError
from orca.model.ids import ClusterId
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.backup")
PROBE_S: Final = 3.0
QUIET_S: Final = 75.0
"""A cluster that archives the WAL of a Postgres writes more often than this."""
POLL_S: Final = 3.0
RECENT_S: Final = 600.0


async def sign_of_life(
    state: ClusterState, cluster: ClusterId, source: RepositorySource | None, clock: Clock, warn: Callable[[str], None]
) -> str:
    """Return what shows that the cluster of the backed-up `state` still runs; empty if nothing does."""
    if nodes := await responding_nodes(state, cluster):
        return f"the original cluster is still running: {', '.join(nodes)} responded"
    if source is None:
        return ""
    restic = ReadOnlyRestic(source.access, None)
    writes, now_s = await restic.writes_of(cluster), clock.wall() / 1000
    catalog = source.catalog
    backups = {catalog.snapshots[one.id] for one in (*catalog.backups, *catalog.uploads)}
    archived_at_s = max((at_s for snapshot, at_s in writes.items() if snapshot not in backups), default=0.0)
    # A firewall may hide the nodes. A recent write proves nothing, since the loss may be as recent, but the next does.
    if (wait_s := min(QUIET_S, archived_at_s + QUIET_S - now_s)) > 0:
        _log.info("waiting to see whether the original cluster still writes to the repository", seconds=round(wait_s))
        with trio.move_on_after(wait_s):
            while (await restic.writes_of(cluster)).keys() <= writes.keys():  # noqa: ASYNC110 - restic cannot notify
                await trio.sleep(POLL_S)
            return f"the original cluster is still running: it keeps writing to {source.access.url}"
    if (age_s := now_s - max(writes.values(), default=0.0)) < RECENT_S:
        warn(f"the original cluster wrote to the repository {max(0, age_s):.0f} s ago; make sure that it is shut down")
    return ""


async def responding_nodes(state: ClusterState, cluster: ClusterId) -> list[str]:
    """Describe the nodes of `state` that prove their identity at their recorded addresses."""
    found = []

    async def probe(node: NodeRecord) -> None:
        with suppress(OrcaError):
            if await _responds(state, cluster, node):
                found.append(f"{node.name} at {node.addresses.mesh}")

    with trio.move_on_after(PROBE_S):
        async with trio.open_nursery() as nursery:
            for node in state.nodes.values():
                nursery.start_soon(probe, node)
    return sorted(found)


async def _responds(state: ClusterState, cluster: ClusterId, node: NodeRecord) -> bool:
    """A TLS handshake is all that is sent. The address may belong to another server by now."""
    if (address := split_host_port(node.addresses.mesh)) is None:
        return False
    context = client_context(JOIN_ALPN)
    context.verify_mode = ssl.CERT_NONE  # checked below, because the CA may have been rotated since the backup
    pipe = await connect(*address, context)
    try:
        certificate = load_certificate(pipe.certificate or b"")
    finally:
        pipe.close()
    authorities = (load_certificate(one.certificate) for one in state.authorities.values())
    has_own_key = bool(node.key) and certified_key(certificate) == node.key
    is_proved = has_own_key or any(is_signed_by(certificate, authority) for authority in authorities)
    return is_proved and identity_in(certificate) == (cluster, node.id)


async def check_apart(config: NodeConfig, cluster: ClusterId) -> None:
    """Raise OrcaError if a drill with `config` would share the original's gossip, containers or volumes."""
    gossip = config.gossip
    if gossip.key or gossip.seeds or gossip.backend is not GossipBackend.ORCA:
        raise InvalidConfigError(
            "a drill could meet the original's nodes through gossip.key, gossip.seeds or a Serf agent",
            hint="leave these settings out",
        )
    if config.docker and await trio.to_thread.run_sync(_has_data_in_engine, config, cluster):
        raise ConflictError(
            f"this host's Docker has containers or volumes of cluster {cluster}, which a drill would take for its own",
            hint="run the drill on a blank host",
        )


def _has_data_in_engine(config: NodeConfig, cluster: ClusterId) -> bool:
    from docker.errors import DockerException  # slow to import

    from node.runtime.docker.engine.connection import engine_address
    from node.runtime.docker.engine.sdk_client import make_client
    from node.runtime.docker.ownership import LABEL_CLUSTER

    filters: dict[str, Any] = {"label": f"{LABEL_CLUSTER}={cluster}"}
    try:
        with make_client(engine_address(config.docker_url or None).url, "auto") as client:
            return bool(client.containers(all=True, filters=filters) or client.volumes(filters=filters)["Volumes"])
    except (DockerException, OSError) as error:
        raise RuntimeUnavailableError(
            f"cannot check that Docker has no data of the original: {error}", hint="start Docker, or add --no-docker"
        ) from error
