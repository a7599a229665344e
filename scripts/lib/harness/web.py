"""Single HTTP requests, and the AWS API of a node."""

import hashlib
import hmac
import json
import ssl
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPConnection, HTTPMessage, HTTPSConnection
from urllib.parse import urlsplit

from lib.harness.client import Client, Json
from lib.harness.clock import REAL_TIME, Clock
from lib.harness.tls import VERIFY_WITHOUT_DATES, connect
from lib.harness.waiting import DEADLINE_SECS, wait_for


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes
    headers: HTTPMessage = field(default_factory=HTTPMessage)

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Json:
        return json.loads(self.body)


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
    with connect(client.addresses[0], tls_context(client)) as secured:
        return str((secured.getpeercert() or {})["serialNumber"]).lower()


def send(
    method: str,
    url: str,
    body: object = None,
    headers: Mapping[str, str] | None = None,
    ca: str | ssl.SSLContext | None = None,
    timeout_secs: float = DEADLINE_SECS,
) -> Response:
    """Sends one request, without the retries and the corrections of a client library.

    Bytes go unchanged, and any other body as JSON. An `https` URL needs `ca`: a file, or a context that trusts the CA.
    """
    parts = urlsplit(url)
    if parts.scheme == "https":
        context = ca if isinstance(ca, ssl.SSLContext) else ssl.create_default_context(cafile=ca)
        connection: HTTPConnection = HTTPSConnection(parts.netloc, timeout=timeout_secs, context=context)
    else:
        connection = HTTPConnection(parts.netloc, timeout=timeout_secs)
    payload = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    with closing(connection):
        return _exchange(connection, method, url.partition(parts.netloc)[2], payload, headers or {})


@dataclass(frozen=True)
class Server:
    """Sends each request on a new connection, and waits while the server reports an outage."""

    address: str
    tls: ssl.SSLContext | None = None
    clock: Clock = REAL_TIME

    def send(self, method: str, path: str, body: str, headers: dict[str, str]) -> Response:
        url = f"{'https' if self.tls else 'http'}://{self.address}{path}"
        return _wait_for_service(url, lambda: send(method, url, body.encode(), headers, self.tls))

    def post_signed(self, path: str, body: str, headers: dict[str, str], key: AccessKey, service: str) -> Response:
        """Sends a POST with Signature Version 4."""
        signed = sign_request(headers | {"host": self.address}, body, key, self.clock, service, path)
        return self.send("POST", path, body, signed)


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
                    return _exchange(kept, "POST", "/", body.encode(), headers)
                kept.close()
            connection = HTTPSConnection(address, timeout=DEADLINE_SECS, context=tls_context(client, with_certificate))
            self._open[address, certificate] = connection
            return _exchange(connection, "POST", "/", body.encode(), headers)

        return _wait_for_service(address, attempt)

    def close(self) -> None:
        for connection in self._open.values():
            connection.close()


def _exchange(
    connection: HTTPConnection, method: str, path: str, body: bytes | None, headers: Mapping[str, str]
) -> Response:
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    return Response(response.status, response.read(), response.headers)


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
        response = Server(address, tls_context(client, access_key is None)).send("POST", "/", body, headers)
    return json.loads(response.body or "{}")


def call_xks(client: Client, path: str, request: Json, access_key: AccessKey) -> Json:
    """Calls the proxy API of an external key store at the first endpoint. An error has the field `errorName`."""
    server = Server(client.addresses[0], tls_context(client, with_certificate=False), client.clock)
    headers = {"content-type": "application/json"}
    return server.post_signed(path, json.dumps(request), headers, access_key, "kms-xks-proxy").json()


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
