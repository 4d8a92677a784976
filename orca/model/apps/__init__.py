"""What Orca knows about the software that users run: tested apps, and the settings that make their writes durable."""
