"""The actions of AWS STS, at the SigV4 listener."""

from http import HTTPStatus
from urllib.parse import urlencode
from xml.etree import ElementTree

from compatibility.protocols.calls import Calls
from lib.harness.client import Client, Json, policy, share_flags
from lib.harness.issuer import ISSUER_FLAGS, SUBJECT, Issuer
from lib.harness.web import AccessKey, Response, Server

SHARES = share_flags("dev/operator-shares", digits=2)
FORM = {"content-type": "application/x-www-form-urlencoded"}
ASSUME = "AssumeRoleWithWebIdentity"
# The prefix of the claims with which an issuer restricts a token.
CLAIMS = "https://aws.amazon.com"


def observe(calls: Calls, client: Client, server: Server) -> None:
    issuer = Issuer()
    client.write("jwks.json", issuer.key_set())
    client.write("app.json", policy({"Effect": "Allow", "Action": "kms:ListKeys"}))
    client.call("role create app --policy app.json")
    client.call(f"issuer add test {ISSUER_FLAGS} --keys jwks.json {SHARES}")
    client.call(f"role trust app --issuer test --subject {SUBJECT} {SHARES}")
    request = {
        "RoleArn": "arn:aws:iam::000000000000:role/app",
        "RoleSessionName": "job",
        "WebIdentityToken": issuer.token(),
        "DurationSeconds": "900",
    }

    def assume(**changes: str) -> Response:
        return server.send("POST", "/", _form(ASSUME, request | changes), FORM)

    for name in request:
        if assume(**{name: "?"}).status != HTTPStatus.OK:
            calls.note(ASSUME, f"request field {name}", "read")
    for variant, token in [
        ("invalid token", issuer.token(aud="other")),
        ("expired token", issuer.token(exp=1)),
        ("untrusted subject", issuer.token(sub="other")),
        ("unlisted role", issuer.token(**{f"{CLAIMS}/roles": ["arn:aws:iam::000000000000:role/other"]})),
        ("other session name", issuer.token(**{f"{CLAIMS}/role_session_name": "other"})),
    ]:
        error = _record(calls, f"{ASSUME} ({variant})", assume(WebIdentityToken=token))
        calls.note(f"{ASSUME} ({variant})", "error name", error["Error"]["Code"])

    credentials = _record(calls, ASSUME, assume())[f"{ASSUME}Result"]["Credentials"]
    key = AccessKey(credentials["AccessKeyId"], credentials["SecretAccessKey"], "local")
    headers = FORM | {"x-amz-security-token": credentials["SessionToken"]}
    response = server.post_signed("/", _form("GetCallerIdentity", {}), headers, key, "sts")
    identity = _record(calls, "GetCallerIdentity", response)["GetCallerIdentityResult"]
    calls.note("GetCallerIdentity", "value of Arn", identity["Arn"])


def _form(action: str, fields: dict[str, str]) -> str:
    return urlencode({"Action": action, "Version": "2011-06-15", **fields})


def _record(calls: Calls, name: str, response: Response) -> Json:
    """Returns the content of the root element."""
    root = ElementTree.fromstring(response.body)
    content = _to_json(root)
    calls.record(name, response.status, content)
    calls.note(name, "root element", root.tag)
    return content


def _to_json(element: ElementTree.Element) -> Json:
    return {child.tag.rpartition("}")[2]: _to_json(child) for child in element} or element.text or ""
