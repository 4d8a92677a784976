"""The ground truth of a night that has run, and the check that its clients saw the same."""

import dataclasses

LAG_MS = 45_000
"""How long requests may go on failing after the step that ends an outage, as in a restart's back-off."""


def ground_truth(night, times_ms, failed_periods):
    """Return the truth for the labeller. `times_ms` has the real time of each step, by its `at_s`."""

    def describe(step):
        event = {"kind": type(step.event).__name__, **dataclasses.asdict(step.event)}
        return {"at_ms": times_ms[step.at_s], "by": step.by or None, "text": step.text, "event": event}

    outages = [
        {
            "subject": outage.subject,
            "affected": outage.affected,
            "began": describe(outage.begin),
            "ended": describe(outage.end) if outage.end else None,
            "is_open": outage.end is None,
        }
        for outage in night.outages
    ]
    return {
        "labels": "model-labelled",
        "before_the_night": f"The API tokens were created, and ci deployed {', '.join(night.services)}.",
        "outages": outages,
        "actions": [describe(step) for step in night.script if step.by],
        "failed_requests": failed_periods,
    }


def contradictions(truth):
    """Yield each difference between the declared outages and the requests that failed."""
    for service, periods in truth["failed_requests"].items():
        outages = [outage for outage in truth["outages"] if service in (outage["subject"], *outage["affected"])]
        for outage in outages:
            during = [period for period in periods if _is_explained(period, outage)]
            if not during:
                yield f"no request to {service} failed in the outage of {outage['subject']}"
            elif outage["is_open"] and service == outage["subject"] and during[-1]["until_ms"]:
                yield f"{service} recovered, although its outage should be open"

        for period in periods:
            if not any(_is_explained(period, outage) for outage in outages):
                yield f"{service} failed outside its outages: {period}"


def _is_explained(period, outage):
    # A request that was already in flight can fail too.
    if period["since_ms"] < outage["began"]["at_ms"] - 1000:
        return False
    if outage["is_open"]:
        return True
    return period["until_ms"] is not None and period["until_ms"] <= outage["ended"]["at_ms"] + LAG_MS
