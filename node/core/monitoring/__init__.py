"""What every layer records: events, log lines, spans and traffic."""
