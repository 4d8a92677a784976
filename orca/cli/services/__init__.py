"""The commands that deploy, change and remove services, and manage what a deploy uses."""
