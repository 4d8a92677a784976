"""The command that audits actions which have no command of their own."""

from consensus.state.commands.base import Change


class RecordAuditEvent(Change, frozen=True, kw_only=True, tag="record_deed"):
    """Audit an action that a node performed or denied locally, such as an exec or an unauthorized call.

    `result` is `ok` or an error code, and `count` is the number of identical occurrences.
    """

    action: str
    subject: str = ""
    result: str = "ok"
    message: str = ""
    count: int = 1


AuditCommand = RecordAuditEvent
