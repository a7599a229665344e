"""The four routes of AWS's external key store, at the XKS listener."""

import json
import uuid
from dataclasses import replace

from compatibility.protocols.calls import Calls
from lib.harness.client import Client, Json, encode
from lib.harness.web import AccessKey, Response, Server

CALLER = {
    "awsPrincipalArn": "arn:aws:iam::111122223333:role/billing",
    "awsSourceVpc": "vpc-1",
    "awsSourceVpce": "vpce-1",
    "kmsKeyArn": "arn:aws:kms:eu-west-1:111122223333:key/5c1f0e52-7d0b-4c0e-9a55-0d6b1b7c9e10",
    "kmsViaService": "s3",
}
CIPHER = {"encryptionAlgorithm": "AES_GCM", "additionalAuthenticatedData": encode(b"bucket")}


def observe(calls: Calls, client: Client, server: Server) -> None:
    key_id = client.call("key create")["key_id"]
    created = client.call("access-key create --xks")
    calls.record("access-key create --xks", "ok", created)
    access_key = AccessKey(created["access_key_id"], created["secret_access_key"], "eu-west-1")

    def call(name: str, operation: str, fields: Json, key: str = key_id, signer: AccessKey = access_key) -> Json:
        route = name.split()[0]
        path = "/kms/xks/v1/" + (route if route == "health" else f"keys/{key}/{route}")
        metadata = {"kmsRequestId": str(uuid.uuid4()), "kmsOperation": operation} | (
            {} if route == "health" else CALLER
        )

        def send(body: Json) -> Response:
            return server.post_signed(
                path, json.dumps(body), {"content-type": "application/json"}, signer, "kms-xks-proxy"
            )

        response = calls.call_json(name, send, {"requestMetadata": metadata, **fields})
        if "errorName" in response:
            calls.note(name, "error name", response["errorName"])
        return response

    health = call("health", "KmsHealthCheck", {})
    calls.note("health", "value of healthStatus", health["ekmFleetDetails"][0]["healthStatus"])
    described = call("metadata", "CreateKey", {})
    for name in ("keySpec", "keyUsage", "keyStatus"):
        calls.note("metadata", f"value of {name}", described.get(name))
    plaintext = {"plaintext": encode(b"a data key"), "ciphertextDataIntegrityValueAlgorithm": "SHA_256"}
    encrypted = call("encrypt", "GenerateDataKey", CIPHER | plaintext)
    encrypted.pop("ciphertextDataIntegrityValue", None)
    calls.note("decrypt", "value of plaintext", call("decrypt", "Decrypt", CIPHER | encrypted).get("plaintext"))
    call("decrypt (damaged)", "Decrypt", CIPHER | encrypted | {"authenticationTag": encode(bytes(16))})
    call("metadata (unknown key)", "CreateKey", {}, key=str(uuid.uuid4()))
    call("health (wrong secret)", "KmsHealthCheck", {}, signer=replace(access_key, secret="wrong"))
