"""Summaries of one alert, of all that fire, and of a period. Code selects and orders the facts, and a model words them.

The facts (`alert_facts.py`, `node.alerts.ask.digest`) are Orca's own sentences. They have no log line and no value of a
setting, so nothing that a client wrote can steer the model, and no secret reaches it. Without a model, they are a list.

`summarizer.py` has the model write in the background (`status_note.py`), and `fact_check.py` keeps only what says the
same as the facts. The model is the node's own (`local_writer.py`), or one behind an OpenAI-compatible endpoint
(`endpoint_writer.py`). The API calls its text `prose`.

A small model is often wrong about causes. So only the endpoint's is asked for one, and only on request
(`explanation.py`). That sends it redacted evidence. Without `[ai.summary] url`, no data leaves the cluster.
"""
