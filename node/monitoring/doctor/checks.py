"""Turn node reports into findings. No I/O."""

import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from node.cluster.membership.peer_facts import DIAL_FIX
from orca.model.alerts.views import AlertView
from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import Finding, LinkKind, LinkView, NodeExamination, NodeReport, PathKind
from orca.model.network.firewall import opening_advice
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs, format_duration

ALERTS_MAX: Final = 5
CLOCK_WARNING_MS: Final = 2_000
CLOCK_ERROR_MS: Final = 60_000
"""Certificates tolerate five minutes of clock skew; beyond that the node is locked out."""
DISK_WARNING: Final = 0.10
DISK_ERROR: Final = 0.03
STORE_WARNING: Final = 0.75
CERTIFICATE_WARNING: Final = 1 / 4
"""The remaining share of a certificate's lifetime. Renewal is due when a third remains."""
RTT_WARNING_MS: Final = 150.0
_START: Final = {
    RuntimeKind.DOCKER: "`systemctl start docker`, or run the node with --no-docker",
    RuntimeKind.WASM: "run `pip install --force-reinstall wasmtime` in Orca's environment and restart the node",
}


def find_problems(nodes: Sequence[NodeExamination]) -> tuple[Finding, ...]:
    """Return all findings for `nodes`, worst first, in a stable order."""
    names = {one.node: one.name for one in nodes}
    reports = [one.report for one in nodes if one.report is not None]
    # A lost address explains every broken link from or to its node.
    addressed = [report for report in reports if not report.address_problem]
    found = [
        *_missing(nodes, reports, names),
        *_links(addressed, names),
        *_latencies(addressed, names),
        *_paths(addressed, names),
        *_clocks(nodes),
        *(finding for report in reports for finding in _node_findings(report)),
        *_versions(reports),
        *_discovery_findings(reports),
        *(finding for report in reports if report.host for finding in report.host.findings),
        *_engine_findings(reports),
        *_model_findings(reports),
        *_local_access_findings(reports),
    ]
    order = {Severity.ERROR: 0, Severity.WARNING: 1, Severity.INFO: 2}
    return tuple(sorted(found, key=lambda one: (order[one.severity], one.subject, one.message)))


def alert_findings(alerts: Sequence[AlertView]) -> list[Finding]:
    """Return the firing alerts as warnings: an error would say that the cluster itself is faulty."""
    found = [
        Finding(
            severity=Severity.WARNING,
            subject=f"alert {one.id}",
            message=f"is firing: {one.headline}",
            mend=shlex.join(("orca", "alerts", "show", one.id)),
        )
        for one in alerts[:ALERTS_MAX]
    ]
    if (more := len(alerts) - ALERTS_MAX) > 0:
        found.append(
            Finding(severity=Severity.WARNING, subject=f"{more} more", message="alerts are firing", mend="orca alerts")
        )
    return found


def fault_tolerance(nodes: Sequence[NodeExamination], *, has_quorum: bool = False) -> tuple[str, ...]:
    """Describe the cluster's fault tolerance with its current voters. If it `has_quorum`, Raft has just proved that."""
    voters = [one for one in nodes if one.is_voter]
    full = [one for one in voters if one.report is not None and one.report.store_problem]
    living = [one for one in voters if not one.problem and one not in full]
    count = f"{len(living)} of {len(voters)} voters {'can store changes' if full else 'are reachable'}"
    need = len(voters) // 2 + 1
    spare = len(living) - need
    lines = ["If any node fails, replicas on the other nodes keep running, self-healing and serving traffic."]
    if spare < 0 and has_quorum and not full:
        lines.append(
            f"The quorum works, but only {len(living)} of {len(voters)} voters have reported in time. "
            "The others may be overloaded; `orca quorum` shows which of them respond."
        )
    elif spare < 0:
        lines.append(
            f"Quorum is lost: {count} and {need} are required. "
            "Restore a voter, or see `orca quorum recover --help` if they are permanently lost."
        )
    elif spare == 0 and len(voters) == 1:
        name = voters[0].name
        lines.append(
            f"{name} is the only voter: if it fails, nothing can be deployed, scaled or rescheduled until it "
            f"returns. {_growth_hint(3 - len(nodes))} to have three voters, which tolerate one failure."
        )
    elif spare == 0:
        lines.append(
            f"{count} and all are required: one more failure loses "
            "quorum. A voter that stays down is replaced if another node is available."
        )
    else:
        lines.append(
            f"The cluster has {len(voters)} voters and requires {need}: "
            f"it tolerates {spare} failure{'' if spare == 1 else 's'} and recovers within seconds."
        )
    return tuple(lines)


def _growth_hint(count: int) -> str:
    if count <= 0:
        return "Wait for the other nodes to be promoted"
    return f"Join {count} more node{'' if count == 1 else 's'}"


def _missing(
    nodes: Sequence[NodeExamination], reports: Sequence[NodeReport], names: dict[NodeId, str]
) -> Iterator[Finding]:
    for one in nodes:
        if one.report is not None:
            continue
        heard = "never seen" if one.heard_age_ms is None else f"last seen {_span(one.heard_age_ms)} ago"
        reach = sorted(
            names[report.node]
            for report in reports
            if any(link.is_good for link in report.links if link.peer == one.node)
        )
        mend = (
            "check it with `orca system status` and `orca doctor` on that host; if its data is lost, run "
            f"`orca nodes rm {one.name}` and join the host again"
        )
        if reach:
            mend = f"it is running and reachable from {', '.join(reach)}: check the links below"
        yield Finding(
            severity=Severity.ERROR,
            subject=one.name,
            message=f"did not send a report ({one.problem or 'no response'}); {heard}",
            mend=mend,
            cause="unreachable" if reach else "down",
        )


def _links(reports: Sequence[NodeReport], names: dict[NodeId, str]) -> Iterator[Finding]:
    by_way = {(report.node, link.peer, link.kind): link for report in reports for link in report.links}
    present = {report.node: report for report in reports}
    for (node, peer, kind), link in by_way.items():
        if link.is_good:
            if link.problem and peer in present:
                yield Finding(
                    severity=Severity.WARNING,
                    subject=names[node],
                    message=(
                        f"cannot connect to {names.get(peer, peer)} over {_link_name(kind)} at {link.address} (one-way "
                        f"link: they use the connection that the peer opened; {link.problem})"
                    ),
                    mend=_link_fix(present[peer], link),
                    cause=_link_cause(link),
                )
            continue
        if peer not in present:
            continue  # an unreachable peer is reported separately
        back = by_way.get((peer, node, kind))
        way = "one-way link" if back is not None and back.is_good else "neither direction works"
        where = f"{names.get(peer, peer)} over {_link_name(kind)} at {link.address}"
        yield Finding(
            severity=Severity.ERROR,
            subject=names[node],
            message=f"cannot reach {where} ({way}; {link.problem})",
            mend=_link_fix(present[peer], link),
            cause=_link_cause(link),
        )


def _latencies(reports: Sequence[NodeReport], names: dict[NodeId, str]) -> Iterator[Finding]:
    """Report the distant peers. The fastest probe counts, because a busy node can only make a probe slower."""
    for report in reports:
        fastest_ms: dict[NodeId, float] = {}
        for link in report.links:
            if link.rtt_ms is not None:
                fastest_ms[link.peer] = min(link.rtt_ms, fastest_ms.get(link.peer, link.rtt_ms))

        for peer, rtt_ms in fastest_ms.items():
            if rtt_ms > RTT_WARNING_MS:
                yield Finding(
                    severity=Severity.WARNING,
                    subject=names[report.node],
                    message=f"has a {rtt_ms:.0f} ms round trip to {names.get(peer, peer)}",
                    mend='set `[gossip] profile = "wan"` on all nodes if this latency is expected',
                    cause="latency",
                )


def _link_name(kind: LinkKind) -> str:
    return {LinkKind.UDP: "gossip (UDP)", LinkKind.TCP: "gossip (TCP)", LinkKind.MESH: "the mesh (TCP)"}[kind]


def _link_cause(link: LinkView) -> str:
    is_rejected = "certificate" in link.problem or "revoked" in link.problem
    return "link-certificate" if is_rejected else f"link-{link.kind.value}"


def _link_fix(peer: NodeReport, link: LinkView) -> str:
    if _link_cause(link) == "link-certificate":
        return f"on {peer.name}: run `orca ca show`; if the certificate is invalid, rejoin with a new token"
    address, _, port = link.address.rpartition(":")
    protocol = "udp" if link.kind is LinkKind.UDP else "tcp"
    firewalls = None if peer.host is None else peer.host.firewalls
    return f"on {peer.name}: {opening_advice(firewalls, address, [f'{port}/{protocol}'])}"


def _paths(reports: Sequence[NodeReport], names: dict[NodeId, str]) -> Iterator[Finding]:
    """The relay works, so these are only warnings."""
    tunnels = {report.node: report.tunnel for report in reports if report.tunnel is not None}
    configured = {(node, path.peer) for node, tunnel in tunnels.items() for path in tunnel.paths if path.address}
    for node, tunnel in tunnels.items():
        if tunnel.problem:
            yield Finding(
                severity=Severity.WARNING,
                subject=names[node],
                message=f"cannot set up its tunnel, so traffic to other hosts takes the slower relay: {tunnel.problem}",
                mend=tunnel.fix and f"on {names[node]}: {tunnel.fix}",
            )
        for limit in tunnel.limits:
            mend = f"on {names[node]}: {limit.fix}"
            yield Finding(severity=Severity.WARNING, subject=names[node], message=limit.problem, mend=mend)
        for path in tunnel.paths:
            # A peer that is down, or that has not configured its end, has a finding of its own.
            if not path.fix or (path.address and (path.peer, node) not in configured):
                continue
            way = "the slower relay" if path.kind is PathKind.RELAY else f"{path.kind.value} with MTU {tunnel.mtu}"
            yield Finding(
                severity=Severity.WARNING,
                subject=names[node],
                message=f"reaches {names.get(path.peer, path.peer)} over {way}: {path.problem}",
                mend=path.fix,
                cause=f"path-{path.kind.value}" if path.address else "",
            )


def _clocks(nodes: Sequence[NodeExamination]) -> Iterator[Finding]:
    import statistics

    seen = [one for one in nodes if one.report is not None]
    if len(seen) < 2:
        return
    # With two nodes either clock may be wrong, so the difference is reported once, for the remote node.
    middle = 0.0 if len(seen) == 2 else statistics.median(one.clock_offset_ms for one in seen)
    for one in seen:
        offset = one.clock_offset_ms - middle
        certain = abs(offset) - one.clock_error_ms
        if certain < CLOCK_WARNING_MS:
            continue
        yield Finding(
            severity=Severity.ERROR if certain >= CLOCK_ERROR_MS else Severity.WARNING,
            subject=one.name,
            message=f"its clock is {_span(int(abs(offset)))} {'ahead of' if offset > 0 else 'behind'} "
            + ("the other nodes" if len(seen) > 2 else "the other node; either clock may be wrong"),
            mend=f"on {one.name}: `timedatectl set-ntp true`, or set the time with `date -s`",
            cause="clock",
        )


def _node_findings(report: NodeReport) -> Iterator[Finding]:
    for runtime in report.runtimes:
        if not runtime.is_available:
            yield Finding(
                severity=Severity.WARNING,
                subject=report.name,
                message=f"{runtime.kind.value} is unavailable: {runtime.reason or 'no reason given'}",
                mend=f"on {report.name}: {_START[runtime.kind]}",
                cause=f"runtime-{runtime.kind.value}",
            )
    for disk in report.disks:
        share = disk.free_bytes / disk.total_bytes if disk.total_bytes else 1.0
        if share < DISK_WARNING:
            yield Finding(
                severity=Severity.ERROR if share < DISK_ERROR else Severity.WARNING,
                subject=report.name,
                message=f"only {share:.0%} of the disk that holds {disk.path} is free ({disk.free_bytes // 2**20} MiB)",
                mend=f"`orca disk {report.name}` shows what uses it, and how to free that",
                cause="disk",
            )
    if report.store_problem:
        yield Finding(
            severity=Severity.ERROR,
            subject=report.name,
            message=f"cannot store changes, so it does not count as a voter: {report.store_problem}",
            mend=f"on {report.name}: free disk space or repair the disk; the node then recovers by itself",
            cause="store",
        )
    if report.witness_problem:
        yield Finding(
            severity=Severity.WARNING, subject=report.name, message="is not a witness yet", mend=report.witness_problem
        )
    if report.address_problem:
        yield Finding(
            severity=Severity.ERROR,
            subject=report.name,
            message=report.address_problem,
            mend=f"on {report.name}: give the host that address again, or restart the node with its new one in "
            "`--advertise`; with `follow_address = true`, it adopts a new address by itself",
        )
    elif report.dial_problem:
        yield Finding(
            severity=Severity.WARNING,
            subject=report.name,
            message=f"gets no new replicas and is not made a voter: {report.dial_problem}",
            mend=f"on {report.name}: {DIAL_FIX}",
            cause="dial",
        )
    if report.store_bytes_max and report.store_bytes / report.store_bytes_max > STORE_WARNING:
        yield Finding(
            severity=Severity.WARNING,
            subject=report.name,
            message=f"its store is {report.store_bytes / report.store_bytes_max:.0%} full",
            mend=f"on {report.name}: increase `[store] map_bytes_max` and restart the node",
            cause="store-size",
        )
    yield from _certificate(report)
    if not report.is_gossip_sealed:
        yield Finding(
            severity=Severity.WARNING,
            subject=report.name,
            message="gossip is not encrypted: anyone who can reach its port can impersonate any node",
            mend="remove `gossip.encrypt = false` on all nodes",
        )


def _discovery_findings(reports: Sequence[NodeReport]) -> Iterator[Finding]:
    """Report nodes of a multi-node cluster whose containers cannot resolve services on other hosts."""
    for report in reports if len(reports) > 1 else ():
        if report.names_problem and not report.engine.network_problem:  # that has a finding of its own
            yield Finding(
                severity=Severity.WARNING,
                subject=report.name,
                message=f"its containers can resolve only services on the same host: {report.names_problem}",
                mend=f"on {report.name}: install iproute2 and iptables, run the node as root, and restart its services",
            )


def _engine_findings(reports: Sequence[NodeReport]) -> Iterator[Finding]:
    for report in reports:
        engine = report.engine
        if not engine.network_problem:
            continue
        effect = (
            "replicas with routes or network probes cannot run there, because its bridges are in another namespace"
            if engine.is_rootless
            else "its bridges bypass Orca's rules, so containers resolve only services on the same host, and projects "
            "are isolated only if Podman isolates networks"
        )
        yield Finding(
            severity=Severity.WARNING,
            subject=report.name,
            message=f"uses {engine.name}: {effect}",
            mend=f"on {report.name}: run Docker as root, and set DOCKER_HOST to its socket for the node",
        )


def _model_findings(reports: Sequence[NodeReport]) -> Iterator[Finding]:
    """Report language models that fail or are untested. Nothing depends on a model, so neither is an error."""
    for report in reports:
        model = report.model
        if model.is_fault:
            yield Finding(
                severity=Severity.WARNING,
                subject=report.name,
                message=f"cannot use its language model: {model.problem}",
                mend=f"on {report.name}: check `[ai]` in cluster.toml, and run `orca model get --local "
                f"{shlex.quote(model.file)}`, which offers a missing llama.cpp, tests the model and suggests a repair",
                cause="model",
            )
        elif model.problem:
            yield Finding(
                severity=Severity.INFO,
                subject=report.name,
                message=f"has not tested its language model yet: {model.problem}",
                mend="run `orca doctor` again later",
                cause="model",
            )


def _local_access_findings(reports: Sequence[NodeReport]) -> Iterator[Finding]:
    """Report who besides a node's admins may have their rights without a token."""
    for report in reports:
        if report.possible_relays:
            yield Finding(
                severity=Severity.WARNING,
                subject=report.name,
                message="local programs that need no API token might be proxies or port forwarders: "
                + "; ".join(report.possible_relays),
                mend="if one passes on the requests of others, stop it, check `orca audit`, and use "
                "`orca domain dashboard`; `[api] trust_loopback = false` makes the API's port require a token",
                cause="local-relays",
            )

    # These nodes share one finding, because every node of an upgraded cluster has it.
    if names := sorted(report.name for report in reports if report.trusts_all_local_users):
        yield Finding(
            severity=Severity.WARNING,
            subject=", ".join(names),
            message="every local user and host-network container is an admin through the loopback API",
            mend='set `[api] trust_loopback = "admins"` and restart the node; only root, its owner and '
            "`[api] admin_group` then need no token",
        )


def _certificate(report: NodeReport) -> Iterator[Finding]:
    starts, ends = report.certificate_starts_at_ms, report.certificate_ends_at_ms
    if starts is None or ends is None:
        return
    left = (ends - report.at_ms) / max(1, ends - starts)
    if left > CERTIFICATE_WARNING:
        return
    if report.at_ms >= ends:
        message = f"its certificate expired {_span(report.at_ms - ends)} ago"
        mend = f"on {report.name}: `orca join PEER` with a new token and the same data directory"
    else:
        message = f"its certificate expires in {_span(WallMs(ends - report.at_ms))} and has not been renewed"
        mend = f"check with `orca quorum` that the cluster has a quorum, then restart {report.name}"
    yield Finding(
        severity=Severity.ERROR if left <= 0 else Severity.WARNING,
        subject=report.name,
        message=message,
        mend=mend,
        cause="certificate",
    )


def _versions(reports: Sequence[NodeReport]) -> Iterator[Finding]:
    versions = sorted({report.version for report in reports})
    if len(versions) < 2:
        return
    newest = max(versions, key=_version_key)
    behind = sorted(report.name for report in reports if report.version != newest)
    yield Finding(
        severity=Severity.INFO,
        subject=", ".join(behind),
        message=f"runs an older release than the newest in the cluster ({newest})",
        mend="upgrade one node at a time",
    )


def _version_key(version: str) -> tuple[int, ...]:
    return tuple(int(part) if part.isdecimal() else -1 for part in version.split("."))


def _span(milliseconds: int) -> str:
    return format_duration(milliseconds / 1000 if milliseconds < 1000 else round(milliseconds / 1000))
