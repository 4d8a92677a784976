"""The text about an incident: the rules' summary, which is the headline, and a model's account below it.

**Summary** (`brief.py`). The diagnosis is reduced to a symptom, a cause, the decisive log message, advice and a
command. Where rules do not recognize a failure, the node's model rates each log line, and the most serious one is
quoted after them (`summarizer.py`, `decisive_line.py`). So is the change that fits the error, where the rules cannot
decide (`decisive_change.py`). The model writes no word of a summary.

**Account** (`accounts.py`). A model adds to the headline from the incident report (`node.alerts.report`), in two steps.
First it selects log lines that the headline lacks (`line_selection.py`), and those are shown verbatim. Then it writes
at most two cited sentences from those lines, the changes and the impact (`account_prompt.py`). A sentence is shown once
it has passed `fact_check.py`. It can still be false, so an account is labelled, and no action depends on it. The model
is the node's own (`local_writer.py`), or one behind an OpenAI-compatible endpoint (`driver.py`).

Without `[ai.summary] url` no data leaves the node. A node that cannot decrypt all secrets of the incident's projects
sends an endpoint nothing, because it could not redact the report.
"""
