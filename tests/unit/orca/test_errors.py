"""The classes of errors, by their codes."""

from node.app_data.pool.member_store import UnreadableSnapshotError
from orca.errors import ConflictError, error_classes


def test_code_stays_with_its_class_although_a_subclass_inherits_it():
    assert error_classes()[UnreadableSnapshotError.code] is ConflictError
