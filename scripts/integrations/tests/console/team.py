"""A team console over TLS, and the OpenID provider `oidc-provider` behind it."""

import os
from pathlib import Path

from integrations.harness.processes import Server, Variables, listens, run

ISSUER = "https://127.0.0.1:9400"
URL = "https://127.0.0.1:8443"
# Lacks the roles, and the provider's CA.
COMMAND = f"""conclave console --listen 127.0.0.1:8443 --public-url {URL} --tls-cert web.pem --tls-key web.key
    --oidc-issuer {ISSUER} --oidc-client-id console --oidc-client-secret-file client-secret"""


def start_provider(script: str, client_secret: str) -> Server:
    """Runs a script of this folder. The provider and the console share a certificate of the CA in web-ca.pem."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
    run(f"{request} -subj /CN=ca -keyout web-ca.key -out web-ca.pem")
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    run(f"{request} -subj /CN=web -keyout web.key -out web.pem -CA web-ca.pem -CAkey web-ca.key {extensions}")
    Path("client-secret").touch(0o600)
    Path("client-secret").write_text(client_secret)
    provider = Server("provider", f"node {Path(__file__).with_name(script)} {ISSUER} {URL}/callback")
    provider.wait_until(lambda: listens(9400))
    return provider


def console_variables() -> Variables:
    """The console calls the SigV4 listeners, without a certificate."""
    endpoints = os.environ["CONCLAVE_SIGV4_ENDPOINTS"]
    return {"CONCLAVE_ENDPOINTS": endpoints, "CONCLAVE_CLIENT_CERT": None, "CONCLAVE_CLIENT_KEY": None}


def start_console(role_flags: str) -> None:
    console = Server("console", f"{COMMAND} {role_flags} --oidc-ca web-ca.pem", console_variables())
    console.wait_until(lambda: "listening" in console.output())
