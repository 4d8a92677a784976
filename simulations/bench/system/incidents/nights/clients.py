"""Request the public services all night, and keep the periods in which they really failed."""

import contextlib
import threading
import time

from simulations.bench.system.incidents.project import Project

REQUEST_INTERVAL_S = 1.0
SLOW_S = 4.0


def now_ms():
    return int(time.time() * 1000)


@contextlib.contextmanager
def running_clients(node, services):
    """Yield the growing list of each service's failed periods. One without `until_ms` has not ended."""
    done = threading.Event()
    periods = {service: [] for service in services}
    threads = [threading.Thread(target=_request, args=(node, *target, done), daemon=True) for target in periods.items()]
    for thread in threads:
        thread.start()
    try:
        yield periods
    finally:
        done.set()
        for thread in threads:
            thread.join()


def _request(node, service, periods, done):
    project, name = service.split("/")
    current = None
    while not done.wait(REQUEST_INTERVAL_S):
        sent_at_ms = now_ms()
        status = Project(node, project).request(name, "/")
        is_slow = now_ms() - sent_at_ms > SLOW_S * 1000
        if status == 200 and not is_slow:
            if current:
                current["until_ms"] = sent_at_ms
            current = None
            continue

        if not current:
            current = {"since_ms": sent_at_ms, "until_ms": None, "responses": {}}
            periods.append(current)
        response = "slow" if status == 200 else str(status)
        current["responses"][response] = current["responses"].get(response, 0) + 1
