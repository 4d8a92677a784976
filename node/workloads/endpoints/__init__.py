"""API endpoints for logs, stats, exec, port forwarding and registry logins."""
