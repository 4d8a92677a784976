"""Answers about domains: their routes, certificates and DNS records. No I/O."""

from collections.abc import Iterator

from node.alerts.ask.cited_statements import Check, ago, check_statements, listed, reason_of, state_statement
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.question_parser import Question
from node.core.secrets.redaction import quotable
from orca.model.alerts.ask import Statement
from orca.model.ingress.routes import RouteView
from orca.model.units import format_duration


def domains(question: Question, facts: Facts) -> list[Statement]:
    """Report everything between a client and the replicas that Orca knows about."""
    routes = [_route(one) for one in _routes(question, facts)]
    unchecked = "Not checked: name resolution, and whether clients outside the cluster can connect."
    return [
        *check_statements(facts, routes, "routes", "orca routes"),
        *certificates(question, facts),
        *check_statements(facts, _records(question, facts), "public address", "orca address"),
        state_statement(facts, unchecked, "no data", "orca doctor"),
    ]


def blocked_routes(question: Question, facts: Facts) -> list[Statement]:
    """Report the routes that reject requests although replicas are ready, as in maintenance."""
    ready = {one.id for one in facts.services if one.ready}
    checks = [_route(one) for one in _routes(question, facts) if one.service in ready]
    return check_statements(facts, [one for one in checks if not one.is_good], "routes", "orca routes")


def _routes(question: Question, facts: Facts) -> list[RouteView]:
    every = () if facts.routes is None else facts.routes.routes
    return [
        one
        for one in every
        if question.covers(one.service) and (not question.domains or one.domain in question.domains)
    ]


def _route(route: RouteView) -> Check:
    text = f"{route.domain or '*'}{route.path} is routed to {name_of(route.service)}"
    if route.state:
        return Check(f"{text} ({quotable(route.state)})", route.state.startswith("redirected"))
    serving = sum(not one.reason for one in route.copies)
    return Check(f"{text}, where {serving} of {len(route.copies)} replicas take requests", serving > 0)


def certificates(question: Question, facts: Facts) -> list[Statement]:
    """Report the expiry and the failed orders of each domain's certificate."""
    if facts.certificates is None:
        return []
    known = {one.domain: one for one in facts.certificates.certificates}
    checks = []
    for domain in sorted(_domains(question, facts), key=lambda one: (known[one].until_ms or 0) if one in known else 0):
        one = known.get(domain)
        if one is None:
            checks.append(Check(f"Orca orders no public certificate for {domain}; any other one was not checked"))
            continue
        if one.until_ms is None:
            checks.append(Check(f"{domain} has no certificate from a public CA", False))
        elif one.until_ms <= facts.now_ms:
            checks.append(Check(f"The certificate of {domain} expired {ago(facts, one.until_ms)}", False))
        else:
            left = format_duration((one.until_ms - facts.now_ms) // 1000)
            checks.append(Check(f"The certificate of {domain} expires in {left}"))
        if one.failure:
            checks.append(Check(f"The last order for {domain} failed{reason_of(one.failure)}", False))
    none = Check(f"No domain is routed to {listed([name_of(one) for one in question.services]) or 'any service'}")
    return check_statements(facts, checks or [none], "certificates", "orca certs")


def _domains(question: Question, facts: Facts) -> list[str]:
    routed = [route.domain for one in facts.services if question.covers(one.id) for route in one.routes if route.domain]
    return list(question.domains or dict.fromkeys(routed))


def _records(question: Question, facts: Facts) -> Iterator[Check]:
    if (reply := facts.address) is None:
        return
    wanted, zones = _domains(question, facts), {one.zone: one.problem for one in reply.zones}
    managed = {one.domain: one for one in reply.domains if one.domain in wanted}
    for one in managed.values():
        problem = one.problem or zones.get(one.zone, "")
        text = f"At its last update, {one.domain} pointed to {listed(one.addresses) or 'no address'}"
        yield Check(text + reason_of(problem), bool(one.addresses) and not problem)
    if others := [one for one in wanted if one not in managed]:
        yield Check(f"Orca does not manage the DNS records of {listed(others)}")
    for floating in reply.floating_ips:
        text = f"The floating IP {floating.address} is held by {floating.holder or 'no node'}"
        yield Check(text + reason_of(floating.problem), bool(floating.holder) and not floating.problem)
