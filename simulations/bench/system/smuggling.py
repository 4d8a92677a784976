"""Compare request smuggling defenses with nginx, HAProxy, Caddy and aiohttp: `python -m simulations.bench smuggling`.

The cases and verdicts are defined in `tests.support.node.proxy.smuggling`.
"""

from collections import Counter
from pathlib import Path

import trio

from simulations.bench.proxy_launchers import OURS, baselines, prepared_folder, running_proxy
from simulations.bench.proxy_process import HOST
from simulations.bench.report import Measurement, print_progress, show
from tests.support.node.proxy.proxy_world import Upstream
from tests.support.node.proxy.smuggling import Recorder, Verdict, cases


async def _try(name: str, folder: Path) -> Counter[Verdict]:
    recorder = Recorder()
    listeners = await trio.open_tcp_listeners(0, host=HOST)
    upstream = Upstream(name, recorder.serve, listeners[0].socket.getsockname()[1])
    with running_proxy(name, folder, upstream.port) as proxy:
        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, upstream.serve, listeners)
            verdicts = Counter([await recorder.judge(proxy.port, case) for case in cases()])
            nursery.cancel_scope.cancel()
    return verdicts


def main() -> list[Measurement]:
    """Run every case against every installed proxy."""
    lines = []
    with prepared_folder() as folder:
        for name in (OURS, *baselines()):
            found = trio.run(_try, name, folder)
            print_progress(f"smuggling: {name}: " + ", ".join(f"{found[one]} {one.value}" for one in Verdict))
            lines += [
                Measurement(
                    bench="smuggling",
                    what=f"{name}: {one.value}, of {found.total()}",
                    unit="cases",
                    result=found[one],
                    goal=0 if name == OURS else None,
                    is_goal_of_ratio=False,
                )
                for one in (Verdict.DIRTY, Verdict.GUESSED)
            ]
    return lines


if __name__ == "__main__":
    show(main())
