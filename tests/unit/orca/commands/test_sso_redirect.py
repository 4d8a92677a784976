"""The provider's redirect to `orca login`."""

import pytest

from orca.commands.sso_redirect import RedirectReceiver
from orca.errors import UnauthorizedError


@pytest.mark.parametrize(("error", "names_option"), [("invalid_scope", True), ("access_denied", False)])
async def test_rejected_scope_names_its_option(error, names_option):
    receiver = RedirectReceiver("s")
    assert receiver.offer(f"/sso?state=s&error={error}")

    with pytest.raises(UnauthorizedError) as raised:
        await receiver.code()

    assert ("--scope" in raised.value.hint) == names_option
