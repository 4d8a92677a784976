"""Handle what users do about alerts, and the delivery of notifications."""
