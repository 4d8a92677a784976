"""Find the field for which an older node rejected a request.

Its error names the field only in a sentence, and its version does not tell, because two different builds are 0.1.0.
But every release lists the fields that it knows in its OpenAPI document.
"""

import msgspec

from orca.model.compatibility.fields import Field, used_fields


class _Schema(msgspec.Struct):
    properties: dict[str, object] = {}


class _Components(msgspec.Struct):
    schemas: dict[str, _Schema]


class ApiDocument(msgspec.Struct):
    """The part of a node's OpenAPI document that lists the fields of each struct."""

    components: _Components

    def first_unknown_field(self, request: msgspec.Struct) -> Field | None:
        """Return the field at which the node stops decoding `request`, or None if it knows them all."""
        for field in used_fields(request):
            schema = self.components.schemas.get(field.owner)
            if schema is not None and field.name not in schema.properties:
                return field
        return None
