"""An app that numbers its writes and announces each by every way out of its project.

`program` runs in the containers, and `project` deploys them. An `observer` outside the project records each number
that it sees, with the way by which it came. A number that was seen, but that the owner's volume lacks, is a write that
was announced and then lost.

A number is the time of its write on the monotonic clock, which all test hosts share with the test. So none is used
again after a loss, and a test can tell whether a write was made after a fault began.
"""
