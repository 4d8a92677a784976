"""A small local language model that scores alternatives and never generates text.

Small models choose well among fixed alternatives, but the text they write is fluent and false. The only operation is
therefore to score given continuations of given contexts (`messages.py`). Untrusted input can change a score, and a
score can only change an order. All displayed text comes from templates in `node.alerts`.

**Process.** llama.cpp runs in a child process (`worker_process.py`, `llama_cpp_engine.py`), because a corrupt file, an
unsupported CPU instruction or a lack of memory kills the process. The first request starts it, and it stops after
`idle_s` without one. It has the lowest priority and a memory limit, is the OOM killer's first choice, and exits with
the node. The node itself never imports llama.cpp.

**Requests** (`driver.py`) run one at a time, each with a deadline. A few may queue; more are rejected immediately.
After a crash or timeout a later request restarts the process, with a backoff from 1 s to 5 minutes
(`restart_backoff.py`). Every failure is a `NotAvailableError` with the reason, so callers can fall back: nothing
depends on the model to make progress.

**The model** is the file in `[ai] model`, or the one that `orca model get` downloaded (`orca.weights`), by default
SmolLM2 with 135 million 8-bit parameters (138 MB). Without a model, alerts explain how to get one.
"""
