"""Keycloak with HTTPS from a private CA. Its realm has a client for each application, and two people."""

import json
import os
import shutil
import signal
import ssl
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from programs import PATIENCE, PORT, Program, soon

ORIGIN = f"https://127.0.0.1:{PORT}"
ISSUER = f"{ORIGIN}/realms/main"
TOKEN_URL = f"{ISSUER}/protocol/openid-connect/token"
CONSOLE_PORT = PORT + 1
CONSOLE_URL = f"http://127.0.0.1:{CONSOLE_PORT}/"
SECRET = "change-me"
TOKEN_SECONDS = 30
APPLICATIONS = ("java", "librdkafka", "grpc", "cli")
CLIENT_GROUPS = {name: ["billing"] for name in APPLICATIONS} | {"contractor": ["billing", "external"], "guest": []}
USER_GROUPS = {"alice": ["billing"], "bob": ["external"]}
KEY_TYPE = "org.keycloak.keys.KeyProvider"


def call(method: str, url: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> Any:
    request = urllib.request.Request(url, body, headers or {}, method=method)
    context = ssl.create_default_context(cafile="provider/ca.pem")
    with urllib.request.urlopen(request, timeout=PATIENCE, context=context) as response:
        return json.loads(response.read() or "null")


def grant(client: str) -> Any:
    form = {"grant_type": "client_credentials", "client_id": client, "client_secret": SECRET}
    return call("POST", TOKEN_URL, urllib.parse.urlencode(form).encode())


def administer(method: str, path: str, body: object = None) -> Any:
    headers = {"Authorization": f"Bearer {grant('operator')['access_token']}", "Content-Type": "application/json"}
    return call(method, f"{ORIGIN}/admin/realms/main{path}", json.dumps(body).encode() if body else None, headers)


def add_key() -> str:
    """Signs all further tokens with a new key, and returns the path of the previous one."""
    [old] = administer("GET", "/components?name=rsa-generated")
    key = {"name": "next", "providerId": "rsa-generated", "providerType": KEY_TYPE, "config": {"priority": ["200"]}}
    administer("POST", "/components", key)
    return f"/components/{old['id']}"


def realm() -> dict[str, object]:
    """Each group has a role of the same name, which Keycloak puts into the nested claim realm_access.roles."""
    both = {"access.token.claim": "true", "id.token.claim": "true"}
    configs = {
        "oidc-audience-mapper": {"included.custom.audience": "vltava"},
        "oidc-usermodel-realm-role-mapper": {"claim.name": "realm_access.roles", "multivalued": "true"},
    }
    mappers = [
        {"name": name, "protocol": "openid-connect", "protocolMapper": name, "config": config | both}
        for name, config in configs.items()
    ]
    client = {
        "secret": SECRET,
        "serviceAccountsEnabled": True,
        "redirectUris": [f"{CONSOLE_URL}oauth2/callback"],
        "protocolMappers": mappers,
    }

    def account(name: str, **more: object) -> dict[str, object]:
        return {"username": f"service-account-{name}", "serviceAccountClientId": name, "enabled": True, **more}

    def person(name: str, **more: object) -> dict[str, object]:
        profile = {"firstName": name, "lastName": "Test", "email": f"{name}@example.test", "emailVerified": True}
        credentials = [{"type": "password", "value": SECRET}]
        return {"username": name, "enabled": True, "credentials": credentials, **profile, **more}

    return {
        "realm": "main",
        "enabled": True,
        "accessTokenLifespan": TOKEN_SECONDS,
        "roles": {"realm": [{"name": name} for name in ("billing", "external")]},
        "groups": [{"name": name, "realmRoles": [name]} for name in ("billing", "external")],
        "clients": [{"clientId": name, **client} for name in (*CLIENT_GROUPS, "console", "operator")],
        "users": [
            account("operator", clientRoles={"realm-management": ["realm-admin"]}),
            *(account(name, groups=groups) for name, groups in CLIENT_GROUPS.items()),
            *(person(name, groups=groups) for name, groups in USER_GROUPS.items()),
        ],
    }


class Keycloak(Program):
    def __init__(self) -> None:
        data = Path(os.environ["KEYCLOAK_DATA"])
        shutil.rmtree(data, ignore_errors=True)
        (data / "import").mkdir(parents=True)
        (data / "import/main-realm.json").write_text(json.dumps(realm()))
        identity = Path("provider/node-127.0.0.1.pem").resolve()
        command = ["kc.sh", "start", "--optimized", "--import-realm", "--cache=local", f"--hostname={ORIGIN}"]
        command += ["--http-host=127.0.0.1", f"--https-port={PORT}"]
        command += [f"--https-certificate-file={identity}", f"--https-certificate-key-file={identity}"]
        super().__init__(Path("keycloak.log"), command)

    def end(self, how: int = signal.SIGTERM) -> None:
        """SIGKILL would end only the script that has started Java."""
        super().end(how)

    def wait(self) -> None:
        def issues_tokens() -> bool | OSError:
            self.running()
            try:
                return bool(grant("operator"))
            except OSError as error:
                return error

        soon("Keycloak", issues_tokens, True, 10 * PATIENCE)
