"""The steps that deploys, rollbacks, restores and updates share: revisions, releases, jobs, locks and checks."""
