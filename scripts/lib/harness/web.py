"""HTTP requests to a node: the monitoring routes and the AWS API."""

import hashlib
import hmac
import json
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection

from lib.harness.client import Client, Json
from lib.harness.clock import REAL_TIME, Clock
from lib.harness.waiting import DEADLINE_SECS, wait_for

# OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name.
VERIFY_WITHOUT_DATES = 0x200000


@dataclass(frozen=True)
class Response:
    status: int
    body: str


@dataclass(frozen=True)
class AccessKey:
    key_id: str
    secret: str
    region: str


def tls_context(client: Client, with_certificate: bool = True) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(client.cwd / client.env["CONCLAVE_CA_CERT"])
    # This process cannot share the clock of the nodes.
    if client.clock != REAL_TIME:
        context.verify_flags |= VERIFY_WITHOUT_DATES
    if with_certificate:
        context.load_cert_chain(
            client.cwd / client.env["CONCLAVE_CLIENT_CERT"], client.cwd / client.env["CONCLAVE_CLIENT_KEY"]
        )
    return context


def read_server_serial(client: Client) -> str:
    """The serial of the certificate that the first endpoint presents."""
    host, _, port = client.addresses[0].rpartition(":")
    with (
        socket.create_connection((host, int(port)), DEADLINE_SECS) as connection,
        tls_context(client).wrap_socket(connection, server_hostname=host) as secured,
    ):
        return str((secured.getpeercert() or {})["serialNumber"]).lower()


def send(
    address: str,
    tls: ssl.SSLContext | None,
    path: str,
    body: str | None = None,
    headers: dict[str, str] | None = None,
    timeout_secs: float = DEADLINE_SECS,
) -> Response:
    """Sends a POST with a body, or a GET without a body."""
    connection = (
        HTTPSConnection(address, timeout=timeout_secs, context=tls)
        if tls
        else HTTPConnection(address, timeout=timeout_secs)
    )
    with closing(connection):
        return _exchange(connection, path, body, headers or {})


def post(address: str, tls: ssl.SSLContext, body: str, headers: dict[str, str], path: str = "/") -> Response:
    """Sends an AWS request on a new connection."""
    return _wait_for_service(address, lambda: send(address, tls, path, body, headers))


class Connections:
    """Keeps a connection for each address and certificate, because a handshake costs more than most requests."""

    def __init__(self) -> None:
        self._open: dict[tuple[str, bytes], HTTPSConnection] = {}

    def post(self, client: Client, with_certificate: bool, body: str, headers: dict[str, str]) -> Response:
        """Sends an AWS request to the first endpoint."""
        address = client.addresses[0]
        # A renewal changes the certificate under the same name.
        certificate = (client.cwd / client.env["CONCLAVE_CLIENT_CERT"]).read_bytes() if with_certificate else b""

        def attempt() -> Response:
            # The node may have closed an idle connection.
            if kept := self._open.get((address, certificate)):
                with suppress(ConnectionError, ssl.SSLEOFError):
                    return _exchange(kept, "/", body, headers)
                kept.close()
            connection = HTTPSConnection(address, timeout=DEADLINE_SECS, context=tls_context(client, with_certificate))
            self._open[address, certificate] = connection
            return _exchange(connection, "/", body, headers)

        return _wait_for_service(address, attempt)

    def close(self) -> None:
        for connection in self._open.values():
            connection.close()


def _exchange(connection: HTTPConnection, path: str, body: str | None, headers: dict[str, str]) -> Response:
    connection.request("GET" if body is None else "POST", path, body, headers)
    response = connection.getresponse()
    return Response(response.status, response.read().decode())


def _wait_for_service(address: str, attempt: Callable[[], Response]) -> Response:
    """Like an SDK, the function repeats a request while the node reports an outage."""

    def poll() -> Response | None:
        response = attempt()
        return None if response.status in (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT) else response

    return wait_for(f"{address} to serve", poll)


def call_aws(
    client: Client,
    operation: str,
    request: Json,
    access_key: AccessKey | None = None,
    connections: Connections | None = None,
) -> Json:
    """Calls an operation of AWS KMS at the first endpoint. An error has the field `__type`."""
    address = client.addresses[0]
    body = json.dumps(request)
    headers = {
        "content-type": "application/x-amz-json-1.1",
        "host": address,
        "x-amz-target": f"TrentService.{operation}",
    }
    if access_key:
        headers = sign_request(headers, body, access_key, client.clock)
    if connections:
        response = connections.post(client, access_key is None, body, headers)
    else:
        response = post(address, tls_context(client, access_key is None), body, headers)
    return json.loads(response.body or "{}")


def call_xks(client: Client, path: str, request: Json, access_key: AccessKey) -> Json:
    """Calls the proxy API of an external key store at the first endpoint. An error has the field `errorName`."""
    address = client.addresses[0]
    body = json.dumps(request)
    headers = {"content-type": "application/json", "host": address}
    headers = sign_request(headers, body, access_key, client.clock, "kms-xks-proxy", path)
    return json.loads(post(address, tls_context(client, with_certificate=False), body, headers, path).body)


def sign_request(
    headers: dict[str, str],
    body: str,
    access_key: AccessKey,
    clock: Clock = REAL_TIME,
    service: str = "kms",
    path: str = "/",
) -> dict[str, str]:
    """Adds the headers of Signature Version 4."""
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(clock.now()))
    headers = dict(sorted((headers | {"x-amz-date": stamp}).items()))
    names = ";".join(headers)
    lines = [f"{name}:{value}" for name, value in headers.items()]
    canonical = "\n".join(["POST", path, "", *lines, "", names, _sha256(body)])
    scope = f"{stamp[:8]}/{access_key.region}/{service}/aws4_request"
    digest = f"AWS4{access_key.secret}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{_sha256(canonical)}"]:
        digest = hmac.digest(digest, part.encode(), "sha256")
    fields = f"Credential={access_key.key_id}/{scope}, SignedHeaders={names}, Signature={digest.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
