"""Counts, failures and durations from pytest's JUnit report."""

import collections
import re
import xml.etree.ElementTree as ET
from dataclasses import astuple, dataclass

MESSAGE_LENGTH = 500
PLACES = 4


@dataclass(frozen=True)
class Counts:
    passed: int = 0
    failed: int = 0
    errors: int = 0
    skipped: int = 0

    def __add__(self, other):
        return Counts(*map(sum, zip(astuple(self), astuple(other), strict=True)))

    @property
    def has_failures(self):
        return self.failed + self.errors > 0

    def __str__(self):
        parts = ((self.failed, "failed"), (self.passed, "passed"), (self.skipped, "skipped"), (self.errors, "errors"))
        return ", ".join(f"{number} {word}" for number, word in parts if number) or "no tests ran"


def read_counts(report):
    """Return the counts in a report; all zero if it was not written."""
    counts = Counts()
    for suite in ET.parse(report).iter("testsuite") if report.exists() else ():
        total, failed, errors, skipped = (int(suite.get(key, 0)) for key in ("tests", "failures", "errors", "skipped"))
        counts += Counts(total - failed - errors - skipped, failed, errors, skipped)
    return counts


def failure_reasons(report):
    """Return one line for each failed test or fixture: its name, the line that raised, and the start of the message."""
    reasons = []
    for case in ET.parse(report).iter("testcase") if report.exists() else ():
        for failure in (*case.iter("failure"), *case.iter("error")):
            places = re.findall(r"^(\S+\.py:\d+):", failure.text or "", re.MULTILINE)
            message = " ".join(failure.get("message", "").split())[:MESSAGE_LENGTH]
            reasons.append(f"{case.get('name')} at {', '.join(places[:PLACES])}: {message}")
    return reasons


def slowest_files(report, count):
    """Return the module names and total seconds of the slowest files in a report."""
    seconds = collections.Counter()
    for case in ET.parse(report).iter("testcase") if report.exists() else ():
        seconds[case.get("classname", "").partition(".Test")[0]] += float(case.get("time", 0))
    return seconds.most_common(count)
