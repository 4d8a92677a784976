"""Command handlers, by subject.

A handler takes the state, the revision that the command would create, and the command. It validates before it modifies
anything, so a `CommandRejected` leaves the state unchanged. Limits are constants here, not configuration, because they
are part of the schema: different limits would make nodes diverge.
"""
