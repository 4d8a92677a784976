"""`orca doctor --if-lost`: predict what would happen if a node's host and its disk were lost.

`driver` copies the state and asks other nodes which images and blobs they have. The rest does no I/O.
`consensus.verdict` decides what stays down, as it does for `orca status`, and a `scenario` holds one of its forecasts.
`outages`, `data_loss` and `public_address` explain it, `recovery_time` estimates durations from the settings, and
`report` keeps the worst outcome for each subject.

An error is something that stays down or loses data, a warning is an outage that ends by itself or lasting degradation.
"""
