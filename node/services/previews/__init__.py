"""Previews: projects that start with the data of another project, their *source*, and cannot affect it.

`preparation` confines the specs of every deploy to their preview, and `data` finds what a new one starts with. The
preview's first restore writes that. On the leader, `controller` fails a preview that cannot get its pool, and deletes
those that have expired. The rules are in `consensus.state.queries.previews.specs` and
`consensus.state.handlers.previews`.

The API and the stored records call a preview a "copy".
"""
