"""An agent for KMIP, with the names and files of the guide."""

import ssl
import sys
from pathlib import Path

from integrations.harness.cluster import conclave, start_agent

from lib.harness.kmip import ACTIONS, encode_get, exchange
from lib.harness.tls import client_context, create_certificate

PAGE = "docs/integrations/kmip.md"
# The sections of the guide that all its clients need.
SETUP = ("Create the parent and the principal", "Create the certificates", "Start the agent", "Create a stored key")
PORT = 5696
ADDRESS = f"127.0.0.1:{PORT}"
PARENT = "alias/kmip"
AS_KMIP = {"CONCLAVE_CLIENT_CERT": "kmip.pem", "CONCLAVE_CLIENT_KEY": "kmip.key"}
# The tag, the type and the length of two fields of a response.
KEY_MATERIAL = bytes.fromhex("420043 08 00000020")
RESULT_REASON = bytes.fromhex("42007e 05 00000004")


def start_kmip_agent(cluster, env=None, key_flags=""):
    """Creates the parent, the principal and the certificates. Returns the variables to act as the principal."""
    arn = conclave(f"key create --alias {PARENT} {key_flags}")["arn"]
    statement = {"Effect": "Allow", "Action": ACTIONS, "Resource": arn}
    principal = cluster.create_principal("kmip", statements=statement)
    create_certificate("kmip-server")
    create_certificate("kmip-client")
    files = "--kmip-tls-cert kmip-server.pem --kmip-tls-key kmip-server.key --kmip-client kmip-client.pem"
    start_agent(f"--kmip-listen {ADDRESS} --kmip-key {PARENT} {files}", PORT, principal | (env or {}))
    return principal


def tls_context(client: str = "kmip-client") -> ssl.SSLContext:
    """Trusts the agent, and presents the certificate of this name."""
    return client_context("kmip-server.pem", f"{client}.pem", f"{client}.key")


def get(uid: str, client: str = "kmip-client") -> bytes | int:
    """Returns the bytes of an AES-256 key, or the result reason."""
    response = exchange(ADDRESS, tls_context(client), encode_get(uid))
    if KEY_MATERIAL in response:
        return response.partition(KEY_MATERIAL)[2][:32]
    return int.from_bytes(response.partition(RESULT_REASON)[2][:4])


def add_library(name):
    """Lets the lane import a library of its `NEEDS`, and returns its folder.

    The runner imports a lane before it installs the library, so the lane can only import the library in a function.
    """
    folder = str(Path("bin", name).resolve())
    sys.path.append(folder)
    return folder
