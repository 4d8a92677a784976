"""The node's language model: llama.cpp completes a prompt, or responds in a chat, within a grammar (`grammar.py`).

Decoding is greedy, so the same request gives the same response. The text of a request is never parsed for special
tokens, so a log line cannot imitate chat markup.

**Process.** llama.cpp runs in a child process (`worker_process.py`, `llama_cpp_engine.py`), because a corrupt file, an
unsupported CPU instruction or a lack of memory kills the process. The first request starts it, and it stops after
`idle_s` without one. It has a low priority and a memory limit, is the OOM killer's first choice, and exits with the
node. The node itself never imports llama.cpp.

**Prefix cache.** Most of the prompt of `orca ask` is examples that never change. Their evaluated state is stored on
disk (`PrefixCache`), so a request costs only its own tokens, even after the process has stopped.

**Requests** (`driver.py`) run one at a time, each with a deadline. A few may queue; more are rejected immediately.
After a crash or timeout a later request restarts the process, with a backoff from 1 s to 5 minutes
(`restart_backoff.py`). Every failure is a `NotAvailableError` with the reason, so callers can fall back: nothing
depends on the model to make progress.

**Faults.** Because callers fall back, a broken engine would go unnoticed. The driver therefore remembers a crash, a
timeout or a failed load for `orca doctor`, until a request succeeds or the model's file changes. If the file has not
been tried since the node started, the doctor's request starts one short test. `orca model get` runs the same test
(`check_process.py`). A host that is short of free memory leaves the model untested, which is not a fault.

**The model** is the file in `[ai] model`, or the one that `orca model get` downloaded (`orca.weights`).
"""
