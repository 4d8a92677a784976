"""API routes for alerts, silences, custom rules, notification channels and `orca ask`."""
