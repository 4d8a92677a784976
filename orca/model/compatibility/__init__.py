"""What earlier releases lack of the data model.

A field that was added to a spec is annotated with its schema: `Annotated[bool, Since(6)]`. Three things follow:

1. The cluster stores a spec that sets the field only once every node supports that schema (`consensus.state.schema`).
2. The clients of earlier releases do not see the field, and cannot remove it (`node.api.older_clients`).
3. A deploy through a node that lacks the field fails under the field's key (`orca.commands.mixed_version_deploy`).
"""
