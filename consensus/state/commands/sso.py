"""Commands for single sign-on. None of them carries a plaintext secret."""

from consensus.state.commands.base import Change
from orca.model.access.sso import SsoRule, SsoSettings
from orca.model.ids import TokenId


class PutSso(Change, frozen=True, kw_only=True, tag="put_sso"):
    """Turn single sign-on on, or replace its settings. `ciphertext` is the encrypted client secret."""

    settings: SsoSettings
    key_version: int
    ciphertext: bytes


class RemoveSso(Change, frozen=True, kw_only=True, tag="remove_sso"):
    """Turn single sign-on off, and revoke all of its users. The rules stay."""


class PutSsoRule(Change, frozen=True, kw_only=True, tag="put_sso_rule"):
    """Add a rule, or replace the one for the same principal."""

    rule: SsoRule


class RemoveSsoRule(Change, frozen=True, kw_only=True, tag="remove_sso_rule"):
    """Remove the rule for `principal`."""

    principal: str


class SignIn(Change, frozen=True, kw_only=True, tag="sign_in"):
    """Open a session for a user whom `issuer` has authenticated. The rules decide its rights when it is applied.

    `user` is their label, from which `consensus.state.queries.access.sso_users` derives their name.
    """

    issuer: str
    user: str
    principals: tuple[str, ...]
    token: TokenId
    secret_hash: bytes
    subject: str = ""


class RevokeSsoUser(Change, frozen=True, kw_only=True, tag="revoke_sso_user"):
    """End a user's sessions and disable their webhooks. With `ends_all`, also end everything else that they own."""

    user: str
    ends_all: bool = False


SsoCommand = PutSso | RemoveSso | PutSsoRule | RemoveSsoRule | SignIn | RevokeSsoUser
