"""Alerts: their rules, evidence, remedies, notifications and reports."""
