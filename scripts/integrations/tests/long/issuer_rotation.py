"""The provider `oidc-provider` changes its signing key under boto3, a team console and forged tokens."""

import os
import re
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlencode

import boto3
from botocore.config import Config
from cryptography.hazmat.primitives.asymmetric import ec
from integrations.harness.cluster import Cluster, Node, audit, conclave
from integrations.harness.processes import Server, attempt, ok, run, wait_for
from integrations.tests.console import browser
from integrations.tests.console.team import ISSUER, URL, start_console, start_provider
from integrations.tests.long.console_team import sign_in
from integrations.tests.support.web_identity import ROLES, act_as_pod, assume, error_of, read_token

from lib.harness.issuer import sign
from lib.harness.tls import client_context
from lib.harness.web import send

NEEDS = [*browser.PROGRAMS, "oidc-provider"]
SOURCE = f"--keys-url {ISSUER}/jwks --keys-ca web-ca.pem"
SECRET = "secret"
FETCH_GAP_SECS = 3
FORGERS_PER_NODE = 4
# With the pause, this bounds every stream of calls.
CALLS_MAX = 3_000
PAUSE_SECS = 0.2
FORGED_KEY = ec.generate_private_key(ec.SECP256R1())
REFUSED = "400 InvalidIdentityToken"
NO_RETRIES = Config(retries={"total_max_attempts": 1})
# No call is retried, so a busy machine must not cause an election.
RAFT = "[raft]\nheartbeat_ms = 1000\nelection_ms_min = 5000\nelection_ms_max = 7000\n"


def main() -> None:
    cluster = Cluster("--sigv4", RAFT)
    began = time.monotonic()
    provider = start_provider("rotating_provider.mjs", SECRET)
    register(cluster)
    start_console("--role auditor")
    with browser.chromium() as open_tab:
        kms = check_rotations(cluster, provider, lambda: open_tab(URL, ignore_https_errors=True))
    fetches = [line for line in provider.output().splitlines() if line.startswith("fetch ")]
    assert 4 <= len(fetches) <= 1 + (time.monotonic() - began) / FETCH_GAP_SECS, fetches
    assert set(fetches) == {"fetch accept,host,user-agent"}, fetches
    assert [len(audit(f"--action {it}")) for it in ["PutIssuer", "UpdateIssuerKeys", "ConfirmIssuerKeys"]] == [1, 4, 0]
    ok("nobody has approved a key; fetches keep their rate and send no credentials, and only changes are audited")

    check_new_leader(cluster, provider)
    check_wrong_ca(cluster)
    token = new_token()
    Path("jwks.json").write_bytes(send("GET", f"{ISSUER}/jwks", ca="web-ca.pem").body)
    provider.stop()
    check_outage(cluster, token, kms)
    check_stop(cluster, token, kms)
    check_fixed_keys(cluster, token)


def register(cluster: Cluster) -> None:
    run("conclave key create --alias alias/payments")
    run(f"conclave issuer add staff --url {ISSUER} --audience console {SOURCE} --save-change change.json")
    approve = "conclave operator approve --identity-change change.json --share-file"
    approvals = [attempt(f"{approve} {share}") for share in cluster.shares[:3]]
    assert all(f"{ISSUER}/jwks" in it.stderr and "YOU GIVE UP" in it.stderr for it in approvals), approvals
    Path("approvals").write_text("".join(it.stdout for it in approvals))
    run(f"conclave issuer add staff --url {ISSUER} --audience console {SOURCE} --approval approvals")
    for role, subject in [("key-user", "job"), ("auditor", "person-*")]:
        run(f"conclave role trust {role} --issuer staff --subject {subject} {cluster.share_flags}")


def check_rotations(cluster: Cluster, provider: Server, open_console: Callable[[], Any]) -> Any:
    """Returns a KMS client whose session comes from the first key."""
    kms = start_workload(cluster)
    tabs = [open_console()]
    sign_in(tabs[0], "person-0", "auditor")
    logins: Counter[tuple[str, str]] = Counter()
    forgeries: list[str] = []

    def log_in_at(node: Node) -> Callable[[], None]:
        sts = client(cluster, "sts", node)

        def log_in() -> None:
            token = new_token()
            sts.assume_role_with_web_identity(RoleArn=ROLES + "key-user", RoleSessionName="job", WebIdentityToken=token)
            logins[node.name, read_token(token)[0]["kid"]] += 1

        return log_in

    def forge_at(node: Node) -> Callable[[], None]:
        return lambda: forgeries.append(login_status(cluster, node, forged_token()))

    calls = [lambda: encrypt(kms), *map(log_in_at, cluster.nodes), *map(forge_at, cluster.nodes * FORGERS_PER_NODE)]
    with repeating(calls) as wait_until:
        for number in [1, 2, 3]:
            count = len(forgeries)
            wait_until(lambda count=count: len(forgeries) > count)
            kid = rotate(provider, number)
            tabs.append(open_console())
            sign_in(tabs[-1], f"person-{number}", "auditor")
            wait_until(lambda kid=kid: all(logins[node.name, kid] for node in cluster.nodes))
            for tab in tabs:
                tab.visit("keys")
                tab.see("alias/payments")
    assert set(forgeries) == {REFUSED}, forgeries
    [issuer] = conclave("issuer list")["issuers"]
    assert [key["kid"] for key in issuer["keys"]] == ["key-2", "key-3"]
    assert not issuer_findings(), doctor()
    ok(f"three new keys: {logins.total()} logins and the old sessions work, beside {len(forgeries)} forged tokens")
    return kms


def check_new_leader(cluster: Cluster, provider: Server) -> None:
    before = conclave("issuer list")["issuers"][0]["following"]
    old = cluster.leader()
    cluster.kill(old)
    wait_for("another leader", lambda: cluster.leader() is not old)
    assert conclave("issuer list")["issuers"][0]["following"] == before
    rotate(provider, 4)
    [follower] = [node for node in cluster.nodes if node not in (old, cluster.leader())]
    assert login_status(cluster, follower, new_token()) == "200 ok"
    cluster.restart(old)
    ok("a new leader knows the age of the keys, and fetches for a login at a follower")


def check_wrong_ca(cluster: Cluster) -> None:
    run(f"conclave issuer set-keys staff --keys-url {ISSUER}/jwks --keys-ca {cluster.ca} {cluster.share_flags}")
    wait_for("the finding", lambda: "UnknownIssuer" in doctor())
    run(f"conclave issuer set-keys staff {SOURCE} {cluster.share_flags}")
    wait_for("the end of the finding", lambda: "issuer-fetch-failing" not in doctor())
    ok("only the CA of the terms counts")


def check_outage(cluster: Cluster, token: str, kms: Any) -> None:
    for node in cluster.nodes:
        assert login_status(cluster, node, token) == "200 ok"
    assert login_status(cluster, cluster.nodes[0], forged_token()) == REFUSED
    report = wait_for("the finding", lambda: "issuer-fetch-failing" in (report := doctor()) and report)
    assert all(words in report for words in ["staff", "Connection refused", "the last keys work until"]), report
    assert login_status(cluster, cluster.nodes[0], token) == "200 ok"
    encrypt(kms)
    ok("without the provider, known keys and sessions work, and doctor names the cause")


def check_stop(cluster: Cluster, token: str, kms: Any) -> None:
    run("conclave issuer unfollow staff")
    wait_for("the finding", lambda: "issuer-unfollowed" in doctor())
    assert login_status(cluster, cluster.nodes[0], token) == "200 ok"
    run("conclave issuer end-sessions staff")
    assert "an operator has ended the issuer's sessions" in error_of(encrypt, kms=kms)
    for node in cluster.nodes:
        assert login_status(cluster, node, token) != "200 ok"
    ok("one operator stops the following, and ends all sessions")


def check_fixed_keys(cluster: Cluster, token: str) -> None:
    run(f"conclave issuer set-keys staff --keys jwks.json {cluster.share_flags}")
    wait_for("the end of the findings", lambda: not issuer_findings())
    node = cluster.nodes[0]
    assert login_status(cluster, node, token) == "200 ok"
    before = count_unknown_keys(cluster, node)
    assert login_status(cluster, node, forged_token("next-week")) == REFUSED
    report = wait_for("the finding", lambda: "issuer-key-unknown" in (report := doctor()) and report)
    assert "next-week" in report and count_unknown_keys(cluster, node) == before + 1
    ok("fixed keys bring the old trusts back, and there an unknown key id is a finding and a metric")


def start_workload(cluster: Cluster) -> Any:
    """Returns a KMS client that has logged in by itself, as in a pod."""
    Path("token").write_text(new_token())
    act_as_pod(cluster, "key-user")
    kms = client(cluster, "kms", cluster.nodes[2])
    encrypt(kms)
    return kms


def client(cluster: Cluster, service: str, node: Node) -> Any:
    endpoint = f"https://{node.sigv4}"
    return boto3.Session().client(service, "local", verify=cluster.ca, endpoint_url=endpoint, config=NO_RETRIES)


def encrypt(kms: Any) -> None:
    kms.encrypt(KeyId="alias/payments", Plaintext=b"x")


@contextmanager
def repeating(calls: list[Callable[[], None]]) -> Iterator[Callable[[Callable[[], object]], None]]:
    """Repeats each call in a thread. Yields a function that waits for a condition, unless a call has failed."""
    done = threading.Event()

    def repeat(call: Callable[[], None]) -> None:
        for _ in range(CALLS_MAX):
            call()
            if done.wait(PAUSE_SECS):
                return
        raise AssertionError("the calls have ended before the test")

    def wait_until(condition: Callable[[], object]) -> None:
        wait_for("the calls", lambda: any(thread.done() and thread.result() for thread in threads) or condition())

    with ThreadPoolExecutor(len(calls)) as pool:
        threads = [pool.submit(repeat, call) for call in calls]
        try:
            yield wait_until
        finally:
            done.set()
    for thread in threads:
        thread.result()


def rotate(provider: Server, number: int) -> str:
    """Returns the id of the new key."""
    provider.process.send_signal(signal.SIGUSR2)
    provider.wait_until(lambda: f"signs with key-{number}" in provider.output())
    return f"key-{number}"


def new_token() -> str:
    form = {"grant_type": "client_credentials", "client_id": "job", "client_secret": SECRET, "resource": "urn:kms"}
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    response = send("POST", f"{ISSUER}/token", urlencode(form).encode(), headers, "web-ca.pem")
    assert response.status == 200, response
    return response.json()["access_token"]


def forged_token(kid: str = "") -> str:
    claims = {"iss": ISSUER, "sub": "job", "aud": "console", "exp": int(time.time()) + 3600}
    return sign(FORGED_KEY, {"alg": "ES256", "kid": kid or os.urandom(8).hex()}, claims)


def login_status(cluster: Cluster, node: Node, token: str) -> str:
    return assume(SimpleNamespace(nodes=[node], ca=cluster.ca), token, RoleArn=ROLES + "key-user")


def doctor() -> str:
    return attempt("conclave doctor --output json").stdout


def issuer_findings() -> list[str]:
    """The calendar's row `issuer-ca` is no finding."""
    return re.findall(r'"issuer-(?!ca")[a-z-]+"', doctor())


def count_unknown_keys(cluster: Cluster, node: Node) -> int:
    tls = client_context(cluster.ca, os.environ["CONCLAVE_CLIENT_CERT"], os.environ["CONCLAVE_CLIENT_KEY"])
    lines = send("GET", f"https://{node.api}/metrics", ca=tls).text.splitlines()
    [series] = [line for line in lines if line.startswith("conclave_issuer_unknown_key_tokens_total")]
    name, count = series.split()
    assert name.endswith('{issuer="staff"}'), series
    return int(count)
