"""Run an app's probe: read one request as JSON from standard input, and print the result as JSON."""

import functools
import importlib
import itertools
import json
import math
import secrets
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from tests.support.waiting import pause

PATIENCE_S = 150
RECONNECT_PAUSE_S = 0.5
WRITE_PAUSE_S = 0.05
BATCH_SIZE = 100
PARALLEL_CLIENTS = 8


class Limits(NamedTuple):
    """A measurement ends after `seconds`, or earlier after so many single calls or batches."""

    seconds: float
    calls: float = math.inf
    batches: float = math.inf


BRIEF = Limits(1.5, calls=2000, batches=30)
"""Without the counts, a fast app would store so much that checking it takes longer than everything else."""
SUSTAINED = Limits(8)
"""Held writes are slower while the standbys store a regular snapshot, so their figures must span several of those."""


def new_keys():
    """Yield keys of equal length that no other client uses."""
    prefix = secrets.token_hex(4)
    for number in itertools.count():
        yield f"k{prefix}n{number:06}"


def once_available(connect, action):
    """Return `action(probe)`. Only errors are retried, because the app may still be starting, and never a result."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return action(connect())
        except Exception:
            if time.monotonic() > deadline:
                raise
        pause(RECONNECT_PAUSE_S)


def keep_writing(connect, printing):
    """Write until the process is killed, and print each key that is acknowledged."""
    probe = None
    for key in new_keys():
        try:
            probe = probe or connect()
            probe.write(key)
        except Exception as error:  # noqa: BLE001 - each client library has its own errors
            sys.stderr.write("".join(traceback.format_exception_only(error)))
            probe = None
            pause(RECONNECT_PAUSE_S)
            continue

        with printing:
            sys.stdout.write(f"{key}\n")
            sys.stdout.flush()
        pause(WRITE_PAUSE_S)


def write_with_clients(connect, count):
    printing = threading.Lock()
    for _ in range(count - 1):
        threading.Thread(target=keep_writing, args=(connect, printing), daemon=True).start()
    keep_writing(connect, printing)


def calls_per_s(call, seconds, calls_max):
    """Repeat `call` for `seconds`, and return its rate. The first call opens the connection, and does not count."""
    call()
    began = time.monotonic()
    calls = 0
    while calls < calls_max and time.monotonic() - began < seconds:
        call()
        calls += 1
    return calls / (time.monotonic() - began)


def measure_batches(probe, limits):
    """Return the records a second that the client's batching writes, and the last key."""
    keys = new_keys()
    batch = []

    def write_batch():
        batch[:] = itertools.islice(keys, BATCH_SIZE)
        probe.write_batch(batch)

    return BATCH_SIZE * calls_per_s(write_batch, limits.seconds, limits.batches), batch[-1]


def measure_parallel_clients(connect, limits):
    """Return the records a second that several clients write together, and one of the last keys."""

    def run_client(_number):
        probe = connect()
        keys = new_keys()
        written = []

        def write():
            written.append(next(keys))
            probe.write(written[-1])

        return calls_per_s(write, limits.seconds, limits.calls), written[-1]

    with ThreadPoolExecutor(PARALLEL_CLIENTS) as pool:
        rates, last_keys = zip(*pool.map(run_client, range(PARALLEL_CLIENTS)), strict=True)
    return sum(rates), last_keys[0]


def measure(connect, write_limits):
    """Return the records a second for reads, single writes and bulk writes. Any error ends the measurement."""
    probe = connect()
    keys = new_keys()
    first_key = next(keys)
    probe.write(first_key)
    assert probe.stored([first_key]) == [first_key]

    def read():
        assert probe.read(first_key) is not None

    reads = calls_per_s(read, BRIEF.seconds, BRIEF.calls)
    single_writes = calls_per_s(lambda: probe.write(next(keys)), write_limits.seconds, write_limits.calls)
    if probe.write_batch:
        bulk_writes, last_key = measure_batches(probe, write_limits)
    else:
        bulk_writes, last_key = measure_parallel_clients(connect, write_limits)

    # This also waits for an app that indexes in the background, which would slow the next app's measurement.
    # The app may have closed the first connection while that was idle.
    assert connect().stored([last_key]) == [last_key]
    return {"single_writes": round(single_writes, 1), "bulk_writes": round(bulk_writes, 1), "reads": round(reads, 1)}


def perform(request):
    probe_class = importlib.import_module(request["module"]).Probe
    connect = functools.partial(probe_class, **request["connection"])
    match request["action"]:
        case "set_up":
            return once_available(connect, lambda probe: probe.set_up())
        case "apply_setting":
            return once_available(connect, lambda probe: probe.apply_setting())
        case "stored":
            return once_available(connect, lambda probe: probe.stored(request["keys"]))
        case "write":
            return write_with_clients(connect, request["clients"])
        case "measure":
            return measure(connect, SUSTAINED if request["is_held"] else BRIEF)
        case action:
            raise ValueError(action)


if __name__ == "__main__":
    json.dump(perform(json.load(sys.stdin)), sys.stdout)
