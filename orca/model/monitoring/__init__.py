"""API bodies for events, logs, resource usage, time series and `orca doctor`."""
