"""The protocols over HTTP: the AWS API, STS, XKS and transit."""

import json
import ssl
import time
import uuid
from base64 import b64decode
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPException
from urllib.parse import urlencode
from xml.etree import ElementTree

from compatibility.protocols import sts, xks

from lib.harness import web
from lib.harness.client import Json, encode
from lib.harness.issuer import Issuer
from lib.harness.web import AccessKey
from year.clients.protocol import TIMEOUT_SECS, Ciphertext, RefusedError, UnavailableError

# The shortest that STS allows. A workload logs in again after half of it.
FIRST_ACCOUNT = "000000000000"
SESSION_SECS = 900
ERROR_CHARS_MAX = 300
Headers = dict[str, str]


class Servers:
    """Stays with one address until it fails."""

    def __init__(self, addresses: Sequence[str], tls: ssl.SSLContext | None = None) -> None:
        self._addresses = list(addresses)
        self._tls = tls

    def post(self, path: str, body: str, headers: Headers, sign: Callable[[Headers], Headers] = dict) -> str:
        address = self._addresses[0]
        url = f"{'https' if self._tls else 'http'}://{address}{path}"
        try:
            response = web.send("POST", url, body.encode(), sign(headers | {"host": address}), self._tls, TIMEOUT_SECS)
        except (OSError, HTTPException) as error:
            raise self._fail_over(repr(error)) from None
        if response.status == HTTPStatus.OK:
            return response.text
        answer = f"{response.status} {response.text[:ERROR_CHARS_MAX]}"
        # AWS throttles with the status 400.
        is_throttled = response.status == HTTPStatus.TOO_MANY_REQUESTS or "Throttling" in response.text
        if is_throttled or response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise self._fail_over(answer)
        raise RefusedError(f"{address}: {answer}")

    def post_signed(self, path: str, request: Json, headers: Headers, key: AccessKey, service: str) -> Json:
        body = json.dumps(request)
        return json.loads(
            self.post(path, body, headers, lambda it: web.sign_request(it, body, key, service=service, path=path))
        )

    def _fail_over(self, reason: str) -> UnavailableError:
        self._addresses.append(self._addresses.pop(0))
        return UnavailableError(f"{self._addresses[-1]}: {reason}")


@dataclass(frozen=True)
class Aws:
    """Calls a node's SigV4 listener, or the agent."""

    servers: Servers
    key: str
    access_key: AccessKey
    session_headers: Headers = field(default_factory=dict)

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        return Ciphertext(
            self.key, self._call("Encrypt", KeyId=self.key, Plaintext=encode(plaintext))["CiphertextBlob"]
        )

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        return b64decode(self._call("Decrypt", CiphertextBlob=ciphertext.content)["Plaintext"])

    def _call(self, operation: str, **request: str) -> Json:
        headers = {"content-type": "application/x-amz-json-1.1", "x-amz-target": f"TrentService.{operation}"}
        return self.servers.post_signed("/", request, headers | self.session_headers, self.access_key, "kms")


@dataclass
class Workload:
    """Exchanges an OIDC token for the role `name`. After a refusal it logs in again, as a restarted workload does."""

    issuer: Issuer
    name: str
    region: str
    servers: Servers
    key: str
    account: str = FIRST_ACCOUNT
    _credentials: tuple[AccessKey, str] | None = None
    _login_time: float = 0

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        ciphertext: Ciphertext = self._use(lambda aws: aws.encrypt(plaintext))
        return ciphertext

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        plaintext: bytes = self._use(lambda aws: aws.decrypt(ciphertext))
        return plaintext

    def _use(self, call: Callable[[Aws], Json]) -> Json:
        # Two threads may probe the same right, so the field is read once.
        credentials = self._credentials
        if credentials is None or time.monotonic() > self._login_time + SESSION_SECS / 2:
            credentials = self._credentials = self._log_in()
            self._login_time = time.monotonic()
        access_key, token = credentials
        try:
            return call(Aws(self.servers, self.key, access_key, {"x-amz-security-token": token}))
        except RefusedError:
            self._credentials = None
            raise

    def _log_in(self) -> tuple[AccessKey, str]:
        request = {
            "Action": sts.ASSUME,
            "Version": "2011-06-15",
            "RoleArn": f"arn:aws:iam::{self.account}:role/{self.name}",
            "RoleSessionName": "job",
            "WebIdentityToken": self.issuer.token(sub=self.name),
            "DurationSeconds": SESSION_SECS,
        }
        response = ElementTree.fromstring(self.servers.post("/", urlencode(request), sts.FORM))
        values = {element.tag.rpartition("}")[2]: element.text or "" for element in response.iter()}
        return AccessKey(values["AccessKeyId"], values["SecretAccessKey"], self.region), values["SessionToken"]


@dataclass(frozen=True)
class Xks:
    """Calls the XKS listener, as AWS KMS does."""

    servers: Servers
    key: str
    access_key: AccessKey

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        return Ciphertext(self.key, self._call("Encrypt", {"plaintext": encode(plaintext)}))

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        return b64decode(self._call("Decrypt", ciphertext.content)["plaintext"])

    def _call(self, operation: str, fields: Json) -> Json:
        metadata = xks.CALLER | {"kmsRequestId": str(uuid.uuid4()), "kmsOperation": operation}
        request = {"requestMetadata": metadata, **xks.CIPHER, **fields}
        path = f"/kms/xks/v1/keys/{self.key}/{operation.lower()}"
        return self.servers.post_signed(
            path, request, {"content-type": "application/json"}, self.access_key, "kms-xks-proxy"
        )


@dataclass(frozen=True)
class Transit:
    """Calls the agent's transit API, with the key `app`, whose id is `key`."""

    servers: Servers
    key: str
    token: str

    def encrypt(self, plaintext: bytes) -> Ciphertext:
        return Ciphertext(self.key, self._call("encrypt", plaintext=encode(plaintext))["ciphertext"])

    def decrypt(self, ciphertext: Ciphertext) -> bytes:
        return b64decode(self._call("decrypt", ciphertext=ciphertext.content)["plaintext"])

    def _call(self, operation: str, **request: str) -> Json:
        path = f"/v1/transit/{operation}/app"
        return json.loads(self.servers.post(path, json.dumps(request), {"x-vault-token": self.token}))["data"]
