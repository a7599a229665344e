"""The requirements of the XKS proxy API, version 1.0.2, that concern single calls. A docstring is a requirement."""

import os
import re
import socket
import ssl
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

from integrations.harness.cluster import audit, conclave
from integrations.harness.processes import ok, refused, run, wait_for
from integrations.tests.support import xks
from integrations.tests.support.xks import decode, deliver, encrypt_body, outcome, with_facts

from lib.harness.client import encode
from lib.harness.web import send

REQUIREMENTS = []


def check_all(store):
    for check in REQUIREMENTS:
        check(store)
        ok(check.__doc__)


def requirement(check):
    REQUIREMENTS.append(check)
    return check


def key_calls(store):
    return {"metadata": xks.metadata_body(), "encrypt": encrypt_body(), "decrypt": store.encrypt()}


def all_calls(store):
    return {"health": xks.health_body(), **key_calls(store)}


def expect(store, calls, expected):
    outcomes = {operation: store.attempt(operation, body) for operation, body in calls.items()}
    assert set(outcomes.values()) == {expected}, outcomes


def without(fields, name):
    return {other: value for other, value in fields.items() if other != name}


def handshake(port, cipher):
    """Returns the protocol that TLS 1.2 negotiates, or the reason of the failure."""
    tls = ssl.create_default_context(cafile=xks.CA)
    tls.maximum_version = ssl.TLSVersion.TLSv1_2
    tls.set_ciphers(cipher)
    tls.set_alpn_protocols(["h2", "http/1.1"])
    try:
        with tls.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="localhost") as stream:
            return stream.selected_alpn_protocol()
    except ssl.SSLError as error:
        return error.reason


@requirement
def transport(store):
    """HTTP/1.1 over TLS 1.2 and 1.3 with all four cipher suites, also after a renewal; no TLS 1.1"""
    client = f"openssl s_client -connect 127.0.0.1:{store.port} -CAfile {xks.CA} -verify_return_error"
    for suite in ["TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"]:
        assert f"Cipher is {suite}" in run(f"{client} -tls1_3 -ciphersuites {suite}")
    refused(f"{client} -tls1_1 -cipher ALL@SECLEVEL=0", "SSL alert number")
    assert handshake(store.port, "ECDHE-ECDSA-AES256-GCM-SHA384") == "http/1.1"
    assert "HANDSHAKE_FAILURE" in handshake(store.port, "ECDHE-RSA-AES256-GCM-SHA384")
    xks.issue_certificate("rsa:2048")
    for port in xks.PORTS:
        wait_for("the new certificate", lambda port=port: handshake(port, "ECDHE-RSA-AES256-GCM-SHA384") == "http/1.1")


@requirement
def methods(store):
    """a GET gets 405, with and without a signature"""
    for operation in all_calls(store):
        request = store.sign(operation, b"", "GET")
        for response in [deliver(request), send("GET", request.url, ca=xks.CA)]:
            assert (response.status, response.headers["Allow"]) == (405, "POST")


@requirement
def paths(store):
    """a path may have a prefix within 128 characters; other paths get InvalidUriPathException"""
    calls = all_calls(store)
    for prefix in ["/Store-1/a_b", "/" + "p" * 116]:
        expect(replace(store, base=prefix + store.base), calls, "ok")
    for base in ["", "/kms/xks/v2", f"/a.b{store.base}", f"/{'p' * 117}{store.base}"]:
        expect(replace(store, base=base), calls, "InvalidUriPath")
    assert store.attempt("sign", encrypt_body()) == "InvalidUriPath"
    for path in ["", "metrics", "readyz"]:
        assert outcome(send("GET", f"https://localhost:{store.port}/{path}", ca=xks.CA)) == "InvalidUriPath"


@requirement
def key_ids(store):
    """a key id fits the limits and is unambiguous; any other id gets KeyNotFoundException"""
    assert re.fullmatch("[A-Za-z0-9._-]{1,128}", store.key)
    conclave("key create --alias alias/movable")
    for key in ["0b6d4c1e-6f0a-4c3b-9d53-2f1f6f0f7a11", "movable", "a.B_c-1", "k" * 128]:
        expect(replace(store, key=key), key_calls(store), "KeyNotFound")


@requirement
def request_metadata(store):
    """any operation, any request id, service principals, ARNs of 2,048 characters and new fields are accepted"""
    calls = all_calls(store)
    for facts in [
        {"kmsOperation": "BulkOperation"},
        {"kmsRequestId": "no UUID: ü\n" * 50},
        {"awsPrincipalArn": "AWS Internal"},
        {"awsPrincipalArn": "ec2.amazonaws.com"},
        {"awsPrincipalArn": xks.PRINCIPAL_ARN.ljust(2048, "x"), "kmsKeyArn": xks.KEY_ARN.ljust(2048, "x")},
        {"sourceIdentity": "ada", "principalTags": {"team": "billing"}},
    ]:
        expect(store, {operation: with_facts(body, **facts) for operation, body in calls.items()}, "ok")


@requirement
def validation(store):
    """a missing field, another algorithm, URL-safe Base64 and malformed JSON get ValidationException"""
    calls = all_calls(store)
    for operation, body in calls.items():
        facts = body["requestMetadata"]
        changes = [{"requestMetadata": without(facts, name)} for name in facts]
        if "encryptionAlgorithm" in body:
            changes += [{"encryptionAlgorithm": name} for name in [None, "AES_CBC"]]
            changes += [{"additionalAuthenticatedData": "-_-_"}]
        for malformed in [b"", b"{", b"\xff", {}, *(body | change for change in changes)]:
            assert store.attempt(operation, malformed) == "Validation", (operation, malformed)
    assert store.attempt("encrypt", without(encrypt_body(), "plaintext")) == "Validation"
    assert store.attempt("encrypt", encrypt_body() | {"ciphertextDataIntegrityValueAlgorithm": "MD5"}) == "Validation"


@requirement
def key_types(store):
    """only a symmetric key is AES_256; other keys get InvalidKeyUsageException"""
    described = store.call("metadata", xks.metadata_body())
    assert described == {"keySpec": "AES_256", "keyUsage": ["ENCRYPT", "DECRYPT"], "keyStatus": "ENABLED"}
    for spec, usage in [("RSA_2048", "ENCRYPT_DECRYPT"), ("HMAC_256", "GENERATE_VERIFY_MAC")]:
        other = replace(store, key=conclave(f"key create --spec {spec} --usage {usage}")["key_id"])
        assert other.call("metadata", xks.metadata_body())["keySpec"] == spec
        expect(other, without(key_calls(store), "metadata"), "InvalidKeyUsage")


@requirement
def key_states(store):
    """a disabled key, a key pending deletion and a key without material are DISABLED, and get InvalidStateException"""
    keys = [conclave(f"key create {flags}")["key_id"] for flags in ["", "", "--external"]]
    conclave(f"key disable {keys[0]}")
    conclave(f"key schedule-deletion {keys[1]} --days 7")
    for other in [replace(store, key=key) for key in keys]:
        assert other.call("metadata", xks.metadata_body())["keyStatus"] == "DISABLED"
        expect(other, without(key_calls(store), "metadata"), "InvalidState")


@requirement
def sizes(store):
    """4,300 bytes of plaintext and 8,192 of AAD make a round trip; more gets UnsupportedOperationException"""
    for size, aad_size in [(1, 0), (32, 1), (4300, 8192)]:
        plaintext = os.urandom(size)
        assert store.decrypt(store.encrypt(plaintext, os.urandom(aad_size))) == plaintext
    for size, aad_size in [(4301, 1), (1, 8193), (200_000, 1)]:
        larger = {"ciphertext": encode(bytes(size)), "additionalAuthenticatedData": encode(bytes(aad_size))}
        calls = {"encrypt": encrypt_body(bytes(size), bytes(aad_size)), "decrypt": store.encrypt() | larger}
        expect(store, calls, "UnsupportedOperation")


@requirement
def integrity_value(store):
    """the integrity value comes on request, and follows the specification's example; no IV repeats"""
    example = [
        encode(b"project=nile,department=marketing"),
        encode(b"key_version=1"),
        "HMrlRw85cAJUd5Ax",
        "ghxkK1txeDNn3q8Y",
        "vBxN2ncH1oEkR8WVXpmyYQ==",
    ]
    fields = dict(zip(xks.PARTS, example, strict=True))
    assert xks.integrity_value(fields) == "qHA/ImC9h5HsLRXqCyPmWgYx7tzyoTplzILbP0fPXsc="
    request = encrypt_body()
    answers = [node.call("encrypt", request) for node in store.on_each_node() * 2]
    assert all(answer["ciphertextDataIntegrityValue"] == xks.integrity_value(request | answer) for answer in answers)
    assert len({answer["initializationVector"] for answer in answers}) == len(answers)
    assert set(store.call("encrypt", without(request, "ciphertextDataIntegrityValueAlgorithm"))) == set(xks.PARTS[1:])


@requirement
def tampering(store):
    """a changed, missing or moved part, and another key, get InvalidCiphertextException"""
    encrypted = store.encrypt()
    for name in xks.PARTS:
        part = decode(encrypted[name])
        for changed in [part[:-1] + bytes([part[-1] ^ 1]), part[:-1], part + bytes(4)]:
            assert store.attempt("decrypt", encrypted | {name: encode(changed)}) == "InvalidCiphertext", name
        assert store.attempt("decrypt", without(encrypted, name)) == "InvalidCiphertext", name
    moved = store.encrypt(aad=None)
    moved["additionalAuthenticatedData"] = moved.pop("ciphertextMetadata")
    assert store.attempt("decrypt", moved) == "InvalidCiphertext"
    assert replace(store, key=conclave("key create")["key_id"]).attempt("decrypt", encrypted) == "InvalidCiphertext"


@requirement
def health(store):
    """the health status has every field, and uses no customer's key"""
    status = store.call("health", xks.health_body(kmsRequestId="health-1"))
    model = f"Conclave {run('conclave --version').split()[1]}"
    assert status == {
        "xksProxyFleetSize": 1,
        "xksProxyVendor": "Conclave",
        "xksProxyModel": model,
        "ekmVendor": "Conclave",
        "ekmFleetDetails": [{"id": "local", "model": model, "healthStatus": "ACTIVE"}],
    }
    [entry] = audit("--request-id health-1")
    assert entry["action"] == "GetCallerIdentity" and ":key/" not in str(entry["resources"]), entry


@requirement
def signatures(store):
    """any region may sign; a wrong credential, service, body or path gets AuthenticationFailedException"""
    assert re.fullmatch("[A-Z2-7]{20,30}", store.access_key_id) and re.fullmatch("[A-Za-z0-9+/=]{43,64}", store.secret)
    calls = all_calls(store)
    expect(replace(store, region="us-gov-west-1"), calls, "ok")
    for change in [{"secret": store.secret[::-1]}, {"access_key_id": "A" * 30}, {"service": "kms"}]:
        expect(replace(store, **change), calls, "AuthenticationFailed")
    for operation, body in calls.items():
        requests = [store.sign(operation, body) for _ in range(3)]
        requests[0].data += b" "
        requests[1].url = requests[1].url.replace("/kms/", "/other/kms/")
        del requests[2].headers["Authorization"]
        assert {outcome(deliver(request)) for request in requests} == {"AuthenticationFailed"}


@requirement
def dates(store):
    """a signature is valid for five minutes in both directions"""
    for minutes, expected in [(-6, "AuthenticationFailed"), (-4, "ok"), (4, "ok"), (6, "AuthenticationFailed")]:
        calls = all_calls(store)
        clock = datetime.now(UTC) + timedelta(minutes=minutes)
        with mock.patch("botocore.auth.get_current_datetime", return_value=clock):
            expect(store, calls, expected)


@requirement
def logging(store):
    """the audit entry has the request's metadata under AWS's request id; no log has a plaintext or the secret"""
    plaintext = b"never in any log"
    facts = {"kmsRequestId": "event-1", "kmsViaService": "ebs", "awsSourceVpc": "vpc-1", "awsSourceVpce": "vpce-2"}
    assert store.decrypt(store.encrypt(plaintext, **facts)) == plaintext
    [entry] = audit("--request-id event-1")
    assert (entry["action"], entry["principal"], entry["access_key_id"]) == ("Encrypt", "aws", store.access_key_id)
    assert entry["resources"][0].endswith(store.key)
    assert {pair["name"]: pair["value"] for pair in entry["parameters"] if pair["name"].startswith("Xks")} == {
        "XksPrincipalArn": xks.PRINCIPAL_ARN,
        "XksKeyArn": xks.KEY_ARN,
        "XksOperation": "GenerateDataKey",
        "XksRequestId": "event-1",
        "XksViaService": "ebs",
        "XksSourceVpc": "vpc-1",
        "XksSourceVpce": "vpce-2",
    }
    for log in [str(audit()), *(Path(f"n{number}.log").read_text() for number in (1, 2, 3))]:
        assert not any(text in log for text in [plaintext.decode(), encode(plaintext), plaintext.hex(), store.secret])
