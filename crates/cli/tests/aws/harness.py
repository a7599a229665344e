"""Shared helpers: a client per node, counted assertions, and raw HTTPS requests."""

import http.client
import itertools
import json
import os
import re
import ssl
import time
import traceback
import urllib.parse
import uuid
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

ENDPOINTS = os.environ["CONCLAVE_ENDPOINTS"].split(",")
CA = os.environ["CONCLAVE_CA_CERT"]
CERT = os.environ["CONCLAVE_CLIENT_CERT"]
KEY = os.environ["CONCLAVE_CLIENT_KEY"]
# The domain name of a development cluster.
REGION = "local"
ACCOUNT = "000000000000"

DOCS = Path(__file__).resolve().parents[4] / "docs"

failures = []
passed = 0


def blocks(guide, language, heading=None):
    """The code blocks of a guide, or of the section with `heading`."""
    text = (DOCS / "guides" / guide).read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


def client(endpoint, **config):
    return boto3.client(
        "kms",
        endpoint_url=endpoint,
        region_name=REGION,
        aws_access_key_id="unused",
        aws_secret_access_key="unused",
        verify=CA,
        config=Config(client_cert=(CERT, KEY), **config),
    )


NODES = [client(endpoint) for endpoint in ENDPOINTS]
_turn = itertools.cycle(NODES)
# A client for requests that boto3 would reject locally.
unchecked = client(ENDPOINTS[0], parameter_validation=False)


def node():
    """The client of the next node, round-robin."""
    return next(_turn)


def expect(what, got, wanted):
    """Records a pass or failure and continues, so a single run reports all failures."""
    global passed
    if got == wanted:
        passed += 1
    else:
        fail(f"{what}: got {got!r}, wanted {wanted!r}")


def expect_that(what, holds, got=None):
    expect(what if got is None else f"{what} ({got!r})", bool(holds), True)


def fail(line):
    failures.append(line)
    print(f"FAILED {line}", flush=True)


def verifies(what, verify, *arguments):
    """Expects that `verify`, a library function, raises no exception."""
    try:
        verify(*arguments)
    except Exception as error:  # whatever the library raises
        fail(f"{what}: {error!r}")
    else:
        expect(what, True, True)


def refused(what, call, code, message, **arguments):
    """Expects the exact error name and message. `message` may be a predicate."""
    try:
        response = call(**arguments)
    except ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        actual = error.response["Error"]
        expect(f"{what}: code", actual["Code"], code)
        if callable(message):
            expect_that(f"{what}: message", message(actual["Message"]), actual["Message"])
        else:
            expect(f"{what}: message", actual["Message"], message)
        expect(f"{what}: HTTP status", status, 400)
    else:
        response.pop("ResponseMetadata", None)
        fail(f"{what}: answered {response!r}, wanted {code}")


def expect_fields(what, response, wanted):
    """Expects exactly the given fields in a response, and returns the response."""
    expect(f"{what}: fields", sorted(set(response) - {"ResponseMetadata"}), sorted(wanted))
    return response


def section(run):
    """Runs a group of checks. An exception counts as a failure and does not stop later groups."""
    before, began = passed, time.monotonic()
    try:
        run()
    except Exception:
        fail(f"{run.__module__}.{run.__name__} stopped:\n{traceback.format_exc()}")
    seconds = time.monotonic() - began
    print(f"{run.__module__}.{run.__name__}: {passed - before} held, {seconds:.1f} s", flush=True)


def make_key(**arguments):
    return node().create_key(**arguments)["KeyMetadata"]


class Response:
    def __init__(self, response, body):
        self.status = response.status
        self.headers = {name.lower(): value for name, value in response.getheaders()}
        self.body = body

    def json(self):
        return json.loads(self.body)


_tls = ssl.create_default_context(cafile=CA)
_tls.load_cert_chain(CERT, KEY)


def post(body, target="TrentService.ListKeys", endpoint=0, headers=None, path="/"):
    """Sends an unsigned raw request on a new connection."""
    address = urllib.parse.urlsplit(ENDPOINTS[endpoint])
    connection = http.client.HTTPSConnection(address.hostname, address.port, context=_tls, timeout=60)
    sent = {"Content-Type": "application/x-amz-json-1.1"}
    if target is not None:
        sent["X-Amz-Target"] = target
    sent.update(headers or {})
    try:
        connection.request("POST", path, body, sent)
        response = connection.getresponse()
        return Response(response, response.read())
    finally:
        connection.close()


def attempt(invocation_id, number):
    """The two headers that the SDKs send with each attempt of a call."""
    return {
        "amz-sdk-invocation-id": invocation_id,
        "amz-sdk-request": f"attempt={number}; max=3",
    }


def new_id():
    return str(uuid.uuid4())
