"""Alert notifications: one node sends each state change once, across leader changes.

**Sender.** The leader follows the events of all nodes (`node.monitoring.event_feed`), evaluates alerts as `orca alerts`
does whenever something happens, and compares them with what each channel has received (`delivery_policy.py`, no I/O).
That record is replicated, so the next leader resumes where this one stopped. Without channels, none of this runs.

**Content.** Each occurrence of an alert is notified once when it fires, worsens and resolves. Silenced alerts are not
sent, and acknowledged ones only when they resolve. An alert that fires and resolves between two evaluations is not
sent. An alert that disappears without resolving (its node was removed, for example) is reported resolved after
`GONE_S`, unless some node's events are unavailable. `lost_reporters.py` lets an alert resolve although a node that
reported it stays down.

**Delivery** is at least once. A notification is claimed in the Raft log, sent, then settled in the log
(`consensus.state.handlers.alerts.notifications`). No two nodes send at the same time, and a new leader repeats nothing
that was settled. The sender settles even if it has lost leadership. A duplicate occurs only if the sender dies before
settling (the next leader resends after a minute) or the receiver's response is lost. Webhook receivers (`json`, `xml`
and `form` addresses) can deduplicate by the `X-Orca-Notice` header.

**Without a leader** nothing can be claimed. The surviving node with the lowest ID (`quorum_loss_reporter_election.py`)
goes on notifying, and records what it sent once the log accepts writes. If it dies or restarts first, its successor
repeats those alerts. A partition cannot know whether the others continue, so each sends.

**Updates.** `update_policy.py` holds back the symptoms of an incident, and finds newly known causes. No notification
waits for a model. Its summary of all that the channel takes follows in a message of its own.

**Announcements** (`announcements.py`), such as the end of an update and `daily_summaries.py`, take the same way when no
alert is due.

**Transport.** Apprise runs in a child process per message (`sender.py`) and gets the address on stdin. It takes up to
36 MB and a third of a second to load, which is more than the rest of the node and would block the event loop. Pending
notifications for a channel are batched into one message (`templates.py`), at most one per `INTERVAL_S`. Failures are
retried with a backoff from 5 s to 5 minutes (`backoff.py`).
"""
