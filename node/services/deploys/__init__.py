"""The one way in which specs are deployed, whether they come from the CLI, a push, a webhook or the dashboard.

`planner` turns a request into a `DeployPlan`, and changes no service. `report` describes that plan for `orca plan`, and
`executor` carries it out. `harms` decides what needs the user's consent, and `uploads` takes the files and images
that a deploy needs first.
"""
