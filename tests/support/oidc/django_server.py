"""Serve django-oauth-toolkit on 127.0.0.1. The arguments are the port, the client secret and the redirect URI.

Its settings are the defaults, with only what OpenID Connect requires: a key and the scope `openid`. It has no claim for
groups, so a validator adds Django's. The login page asks only for the account.
"""

import sys
from wsgiref.simple_server import make_server

from django.conf import settings
from django.contrib import auth
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.shortcuts import redirect
from django.urls import include, path
from jwcrypto.jwk import JWK

APPS = ("django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "oauth2_provider")
urlpatterns = []


def configure():
    key = JWK.generate(kty="RSA", size=2048).export_to_pem(private_key=True, password=None)
    settings.configure(
        SECRET_KEY="only for tests",
        ALLOWED_HOSTS=["127.0.0.1"],
        ROOT_URLCONF=__name__,
        LOGIN_URL="/interaction/",
        INSTALLED_APPS=APPS,
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
        ],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        # Migrations and the default hasher would each take seconds.
        MIGRATION_MODULES={app.rpartition(".")[2]: None for app in APPS},
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
        OAUTH2_PROVIDER={
            "OIDC_ENABLED": True,
            "OIDC_RSA_PRIVATE_KEY": key.decode(),
            "SCOPES": {"openid": "Sign in"},
        },
    )


def add_claims():
    from oauth2_provider.oauth2_validators import OAuth2Validator
    from oauth2_provider.settings import oauth2_settings

    class Validator(OAuth2Validator):
        oidc_claim_scope = None

        def get_additional_claims(self, request):
            return {"email": request.user.email, "groups": [group.name for group in request.user.groups.all()]}

    oauth2_settings.OAUTH2_VALIDATOR_CLASS = Validator


def fill_database(client_secret, redirect_uri):
    from oauth2_provider.models import Application

    call_command("migrate", run_syncdb=True, verbosity=0)
    for name in ("admin", "stranger"):
        user = auth.get_user_model().objects.create_user(name, f"{name}@example.com")
        user.groups.create(name=f"{name}s")

    Application.objects.create(
        client_id="orca",
        client_secret=client_secret,
        client_type="confidential",
        authorization_grant_type="authorization-code",
        redirect_uris=redirect_uri,
        algorithm="RS256",
        skip_authorization=True,
    )


def log_in(request):
    auth.login(request, auth.get_user_model().objects.get(username=request.GET["account"]))
    return redirect(request.GET["next"])


def main(port, client_secret, redirect_uri):
    configure()
    application = get_wsgi_application()
    add_claims()
    fill_database(client_secret, redirect_uri)

    urlpatterns.append(path("o/", include("oauth2_provider.urls")))
    urlpatterns.append(path("interaction/", log_in))
    make_server("127.0.0.1", int(port), application).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
