"""API routes for events, time series, Prometheus metrics and `orca doctor`."""
