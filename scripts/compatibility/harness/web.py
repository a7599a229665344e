"""HTTP requests to a node: the monitoring routes and the AWS API."""

import hashlib
import hmac
import json
import ssl
import time
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection

from compatibility.harness.client import Client, Json
from compatibility.harness.processes import DEADLINE_SECS, wait_for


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
    if with_certificate:
        context.load_cert_chain(
            client.cwd / client.env["CONCLAVE_CLIENT_CERT"], client.cwd / client.env["CONCLAVE_CLIENT_KEY"]
        )
    return context


def send(
    address: str, tls: ssl.SSLContext | None, path: str, body: str | None = None, headers: dict[str, str] | None = None
) -> Response:
    """Sends a POST with a body, or a GET without a body."""
    connection = (
        HTTPSConnection(address, timeout=DEADLINE_SECS, context=tls)
        if tls
        else HTTPConnection(address, timeout=DEADLINE_SECS)
    )
    with closing(connection):
        connection.request("GET" if body is None else "POST", path, body, headers or {})
        response = connection.getresponse()
        return Response(response.status, response.read().decode())


def post(address: str, tls: ssl.SSLContext, body: str, headers: dict[str, str]) -> Response:
    """Sends an AWS request. Like an SDK, the function waits while the node reports an outage."""

    def poll() -> Response | None:
        response = send(address, tls, "/", body, headers)
        return None if response.status in (HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT) else response

    return wait_for(f"{address} to serve", poll)


def call_aws(client: Client, operation: str, request: Json, access_key: AccessKey | None = None) -> Json:
    """Calls an operation of AWS KMS at the first endpoint. An error has the field `__type`."""
    address = client.addresses[0]
    body = json.dumps(request)
    headers = {
        "content-type": "application/x-amz-json-1.1",
        "host": address,
        "x-amz-target": f"TrentService.{operation}",
    }
    if access_key:
        headers = _sign(headers, body, access_key)
    return json.loads(post(address, tls_context(client, access_key is None), body, headers).body or "{}")


def _sign(headers: dict[str, str], body: str, access_key: AccessKey) -> dict[str, str]:
    """Adds the headers of Signature Version 4."""
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = dict(sorted((headers | {"x-amz-date": stamp}).items()))
    names = ";".join(headers)
    lines = [f"{name}:{value}" for name, value in headers.items()]
    canonical = "\n".join(["POST", "/", "", *lines, "", names, _sha256(body)])
    scope = f"{stamp[:8]}/{access_key.region}/kms/aws4_request"
    digest = f"AWS4{access_key.secret}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{_sha256(canonical)}"]:
        digest = hmac.digest(digest, part.encode(), "sha256")
    fields = f"Credential={access_key.key_id}/{scope}, SignedHeaders={names}, Signature={digest.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}


def _sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
