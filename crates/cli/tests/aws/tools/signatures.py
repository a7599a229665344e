"""Attacks on the SigV4 listener, with requests from botocore's signer."""

import collections
import datetime
import http.client
import itertools
import json
import random
import ssl
import statistics
import subprocess
import threading
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from harness import CA, REGION, expect, expect_that
from tools.ways import AGENT, CLUSTER, SIGV4_ENDPOINTS

ALTERED = 10_000
UNRECOGNIZED = "UnrecognizedClientException"
TLS = ssl.create_default_context(cafile=CA)
connections = threading.local()


def conclave(principal, *arguments):
    files = [f"--client-{kind}={CLUSTER}/pki/{principal}.{ending}" for kind, ending in (("cert", "pem"), ("key", "key"))]
    return json.loads(subprocess.check_output(["conclave", "--output=json", *files, *arguments]))


def create_key():
    created = conclave("key-user", "access-key", "create")
    return Credentials(created["access_key_id"], created["secret_access_key"])


def sign(key, target="GenerateRandom", host="kms.example.com", minutes=0):
    """The signed parts of a request."""
    headers = {"Host": host, "Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": f"TrentService.{target}"}
    request = AWSRequest("POST", f"https://{host}/", headers, '{"NumberOfBytes": 16}')
    now = datetime.datetime.now(datetime.UTC) + datetime.timedelta(minutes=minutes)
    with mock.patch("botocore.auth.get_current_datetime", return_value=now):
        SigV4Auth(key, "kms", REGION).add_auth(request)
    return dict(request.headers, body=request.data)


def send(parts, node=0, method="POST", path="/"):
    """Returns the response as JSON, over a persistent connection of this thread."""
    address = urllib.parse.urlsplit(SIGV4_ENDPOINTS[node])
    connection = vars(connections).setdefault(address, http.client.HTTPSConnection(address.netloc, context=TLS, timeout=60))
    connection.request(method, path, parts["body"], {name: value for name, value in parts.items() if name != "body"})
    return json.loads(connection.getresponse().read())


def outcome(*arguments, **options):
    return send(*arguments, **options).get("__type", "success")


def a_key_works_everywhere_from_its_creation_to_its_deletion():
    for _ in range(5):
        key = create_key()
        expect("new", [outcome(sign(key), node) for node in range(3)], ["success"] * 3)
        conclave("operator", "access-key", "delete", key.access_key)
        later = {outcome(sign(key), node) for node in range(3)}
        expect_that("deleted", later <= {UNRECOGNIZED, "AccessDeniedException"}, later)
    entry = conclave("auditor", "audit", "list", "--action=GenerateRandom", "--principal=key-user")["entries"][0]
    expect_that("audited", entry["access_key_id"].startswith("CK") and not entry["certificate_serial"], entry)


def a_key_has_limits():
    key = create_key()
    for host in ("kms.example.com", "kms.example.com:7443", "[::1]:7443"):
        expect(host, outcome(sign(key, host=host)), "success")
    for minutes, expected in ((-14, "success"), (14, "success"), (-16, "InvalidSignatureException"), (16, "InvalidSignatureException")):
        expect(f"{minutes} minutes", outcome(sign(key, minutes=minutes)), expected)
    expect("roles count", outcome(sign(key, "CreateKey")), "AccessDeniedException")
    expect("no successor", outcome(sign(key, "CreateAccessKey")), "UnknownOperationException")
    expect("unsigned", outcome({"body": "{}"}), "MissingAuthenticationTokenException")
    for method, path in (("GET", "/metrics"), ("GET", "/readyz"), ("POST", "/conclave.v1.Cluster/Status")):
        expect(path, outcome(sign(key), method=method, path=path), "UnknownOperationException")
    conclave("key-user", "access-key", "delete", key.access_key)


def altered_requests_are_refused():
    key, choices = create_key(), random.Random(1)
    signed = sign(key)

    def alter():
        name = choices.choice(list(signed))
        at = choices.randrange(len(signed[name]))
        new = choices.choice([it for it in "0123456789abcdefXYZ./;=-" if it.lower() != signed[name][at].lower()])
        return signed | {name: signed[name][:at] + new + signed[name][at + 1 :]}

    # Strangers get only a small share of a node's time, so use all nodes.
    nodes = itertools.cycle(range(len(SIGV4_ENDPOINTS)))
    with ThreadPoolExecutor(100) as threads:
        outcomes = collections.Counter(threads.map(outcome, [alter() for _ in range(ALTERED)], nodes))
    # The nodes may have closed this thread's idle connections meanwhile.
    vars(connections).clear()
    expect("refused", outcomes[UNRECOGNIZED] + outcomes["IncompleteSignatureException"], ALTERED)
    expect("the original", outcome(signed), "success")

    # An attacker must not learn from the answer or from its delay whether an id exists. Every refusal waits for
    # a read barrier, which hides the microseconds of the lookup. A path without the barrier would fail this check.
    cases = {
        "wrong signature": sign(Credentials(key.access_key, "wrong")),
        "unknown key": sign(Credentials(key.access_key[:-16] + "0" * 16, key.secret_key)),
        "unknown principal": sign(Credentials("CK" + "0" * 48, key.secret_key)),
    }
    answers, seconds = set(), collections.defaultdict(list)
    for name in choices.sample(list(cases) * 15, 45):
        began = time.monotonic()
        answers.add(str(send(cases[name])))
        seconds[name].append(time.monotonic() - began)
    medians = {name: round(statistics.median(times) * 1000, 1) for name, times in seconds.items()}
    print(f"median ms until a refusal: {medians}")
    expect("different answers", len(answers), 1)
    expect_that("the same delay", max(medians.values()) < 1.5 * min(medians.values()), medians)


def the_agent_refuses_foreign_and_recorded_signatures():
    def status(parts):
        connection = http.client.HTTPConnection(AGENT.endpoint.removeprefix("http://"))
        connection.request("POST", "/", parts.pop("body"), parts)
        return connection.getresponse().status

    own = Credentials(*AGENT.credentials.values())
    expect("its own key", status(sign(own)), 200)
    expect("a guessed secret", status(sign(Credentials(own.access_key, "0" * 64))), 400)
    # Another user had the port just before the agent, and has recorded this request.
    minutes = (time.time() - AGENT.created + 2) / 60
    expect("from before its start", status(sign(own, minutes=-minutes)), 503 if minutes < 15 else 400)


SECTIONS = [
    the_agent_refuses_foreign_and_recorded_signatures,
    a_key_works_everywhere_from_its_creation_to_its_deletion,
    a_key_has_limits,
    altered_requests_are_refused,
]
