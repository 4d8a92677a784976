"""Constant HTTP load from a separate process, with the result of each request, and load from `wrk`.

`python -m tests.support.load URL... --every 0.02` requests the URLs in turn at that interval, however long the
responses take. On SIGTERM it prints one JSON array per request: its start (`time.monotonic`), its URL, and its error,
which is empty for status 200. `@FILE` reads the URLs from a file whenever that changes, as a load balancer would.
"""

import argparse
import http.client
import json
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from tests.support.paths import ROOT
from tests.support.waiting import pause

TIMEOUT_S = 30.0
IN_FLIGHT_MAX = 200


@dataclass(frozen=True)
class Asked:
    """One request, with its start time and its error."""

    at: float
    url: str
    wrong: str


@dataclass
class Load:
    """The requests of a load, available once it has ended."""

    asked: list[Asked] = field(default_factory=list)

    def failures(self, *, after: float = 0.0) -> list[Asked]:
        """Return the failed requests that began after `after`."""
        return [one for one in self.asked if one.wrong and one.at > after]


@contextmanager
def constant_load(
    within: Sequence[str], urls: Sequence[str], every_s: float = 0.02, timeout_s: float = TIMEOUT_S
) -> Iterator[Load]:
    """Request `urls` in turn during the block. `within` is a command that enters a network namespace."""
    load = Load()
    times = ("--every", str(every_s), "--timeout", str(timeout_s))
    command = [*within, sys.executable, "-m", "tests.support.load", *urls, *times]
    process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    assert process.stdout is not None
    assert process.stdout.readline() == b"asking\n"
    try:
        yield load
    finally:
        process.send_signal(signal.SIGTERM)
        out, err = process.communicate(timeout=TIMEOUT_S + 10)
        assert process.returncode == 0, err.decode()
        load.asked += [Asked(*json.loads(line)) for line in out.splitlines()]


@contextmanager
def wrk_load(url: str, *options: str, delay_ms: int) -> Iterator[list[str]]:
    """Run `wrk` against `url` during the block, on persistent connections with a pause after each response.

    Yield a list that afterwards holds its error lines, and last the line with the number of requests.
    """
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(f"function delay() return {delay_ms} end\n" if delay_ms else "")
        script.flush()
        patience = ("--timeout", f"{TIMEOUT_S:g}s")
        command = ["wrk", "-t1", "-c8", "-d4h", *patience, "-s", script.name, *options, url]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        summary: list[str] = []
        try:
            yield summary
        finally:
            process.send_signal(signal.SIGINT)
            lines = process.communicate(timeout=TIMEOUT_S)[0].splitlines()
            summary += [line.strip() for line in lines if "errors" in line or "Non-2xx" in line]
            summary += [line.strip() for line in lines if " requests in " in line]


def ask(url: str, timeout_s: float) -> str:
    """Send a GET and return its error; empty for status 200."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.hostname or "", parts.port or 80, timeout=timeout_s)
    try:
        connection.request("GET", parts.path)
        response = connection.getresponse()
        body = response.read()
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
    finally:
        connection.close()
    return "" if response.status == 200 else f"{response.status} {body[:200].decode(errors='replace')}"


class Targets:
    """The current URLs: those given, or those in a file."""

    def __init__(self, given: Sequence[str]) -> None:
        self._path = Path(given[0][1:]) if given[0].startswith("@") else None
        self._urls = list(given)
        self._read = 0

    def now(self) -> list[str]:
        if self._path is not None and (written := self._path.stat().st_mtime_ns) != self._read:
            self._read, self._urls = written, self._path.read_text().split()
        return self._urls


def main() -> None:
    """Send requests until SIGTERM, then print the results."""
    parser = argparse.ArgumentParser()
    parser.add_argument("urls", nargs="+")
    parser.add_argument("--every", type=float, default=0.02)
    parser.add_argument("--timeout", type=float, default=TIMEOUT_S)
    given = parser.parse_args()
    targets = Targets(given.urls)
    signals = []  # not an Event: a handler that interrupts `wait` would deadlock on its lock
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    results: list[tuple[float, str, str]] = []
    threads: list[threading.Thread] = []

    def one(url: str) -> None:
        at = time.monotonic()
        results.append((at, url, ask(url, given.timeout)))

    print("asking", flush=True)  # noqa: T201
    number, due = 0, time.monotonic()
    while not signals:
        pause(max(0.0, due - time.monotonic()))
        due = max(due + given.every, time.monotonic() - given.every)  # missed requests are not sent late
        threads = [thread for thread in threads if thread.is_alive()]
        urls = targets.now()
        if urls and len(threads) < IN_FLIGHT_MAX:
            thread = threading.Thread(target=one, args=(urls[number % len(urls)],))
            thread.start()
            threads.append(thread)
            number += 1
    for thread in threads:
        thread.join(given.timeout + 1)
    for record in results:
        print(json.dumps(record))  # noqa: T201


if __name__ == "__main__":
    main()
