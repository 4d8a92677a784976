"""Describe this node to its peers and in the startup log."""

import os
import platform
import sys
from ipaddress import ip_address

import psutil
import structlog

from node.store.node_identity import Identity
from orca.build_commit import commit
from orca.config import NodeConfig
from orca.model.nodes.facts import WITNESS_REFUSAL, NodeFacts
from orca.model.services.views import NodeView
from orca.model.units import Bytes, MilliCpu
from orca.version import VERSION

_log = structlog.get_logger("orca.node")


def own_facts(identity: Identity, config: NodeConfig, *, is_witness: bool = False) -> NodeFacts:
    """Return the facts that this node publishes to its peers."""
    return NodeFacts(
        id=identity.node,
        name=identity.name,
        version=VERSION,
        commit=commit(),
        architecture=platform.machine(),
        cpu_milli=MilliCpu((os.cpu_count() or 1) * 1000),
        memory_bytes=Bytes(psutil.virtual_memory().total),
        labels=config.labels,
        owner_uid=os.getuid(),
        owner_name=psutil.Process().username(),
        is_witness=is_witness,
        accepts_work=not is_witness,
        refusal=WITNESS_REFUSAL if is_witness else "",
    )


def api_url(host: str, port: int, advertise: str, *, is_tls: bool) -> str:
    """Return the URL of the API at `host` and `port`, using `advertise` in place of a wildcard address."""
    shown = advertise if ip_address(host).is_unspecified and advertise else host
    return f"{'https' if is_tls else 'http'}://{bracketed(shown)}:{port}"


def bracketed(host: str) -> str:
    """Return `host` as written in a URL."""
    return f"[{host}]" if ":" in host else host


def announce(view: NodeView, mesh: str) -> None:
    """Log the addresses at which the node can be reached."""
    ingress = ", ".join(f"{one.scheme}://{bracketed(one.host)}:{one.port}" for one in view.ingress)
    _log.info("node is up", name=view.facts.name, id=view.facts.id, api=view.api, ingress=ingress, data=view.data_dir)
    _log.info("to add a node, run `orca token create` here and `orca join` on the new host", mesh=mesh)
    for one in view.ingress:
        if one.note:
            _log.warning("ingress is not listening on the requested port", note=one.note)
    sys.stderr.flush()
