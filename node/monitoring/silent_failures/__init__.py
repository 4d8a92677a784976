"""Notice services that fail without an exit, a failed health check or a 5xx response.

Rejections and stack traces are common in a healthy service, and any client can provoke them. So neither counts by
itself: something that used to happen regularly must also have stopped. `rhythm.py` tells when that is so,
`rejected_paths.py` applies it to successful requests, and `stalled_work.py` to log messages.
`timeseries/silent_failure_metrics.py` turns their findings into metrics for the alert rules.

Each node judges what it has seen itself, and keeps that only in memory.
"""
