"""What the previous release lacks of the data model.

A field that is added to a spec is annotated with its schema: `Annotated[bool, Since(9)]`. The cluster stores a spec
that sets the field only once every node supports that schema (`consensus.state.schema`).
"""
