"""The text about an incident: the rules' summary, which is the headline, and a model's account below it.

**Summary** (`brief.py`). The diagnosis is reduced to a symptom, a cause, the decisive log message, advice and a
command. Where rules do not recognize a failure, the node's model rates each log line, and the most serious one is
quoted after them (`summarizer.py`, `decisive_line.py`). The model writes no word of a summary.

**Account** (`accounts.py`). A model retells the incident report (`node.alerts.report`) in a few lines, each of which
cites its evidence. The node's model (`local_writer.py`) and an OpenAI-compatible endpoint (`driver.py`) get the same
prompt and grammar (`account_prompt.py`). A line is shown once it has passed `fact_check.py`. It can still be false,
so an account is labelled, and no action depends on it.

Without `[ai.summary] url` no data leaves the node. A node that cannot decrypt all secrets of the incident's projects
sends an endpoint only symptoms, the timeline and metrics, because it could not redact the rest.
"""
