"""Two accounts share a key, and each side ends the access while clients use the key at all nodes."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import boto3
from botocore.config import Config
from integrations.harness.cluster import Cluster, Node, variables_of
from integrations.harness.processes import ok, run, wait_for

from lib.harness import client

# The accounts of `conclave dev --accounts a,b`. The key is in a, and the application in b.
IDS = {"a": "111111111111", "b": "222222222222"}
APPLICATION = f"arn:aws:iam::{IDS['b']}:user/b.app"
OPERATIONS = ["Encrypt", "Decrypt", "GenerateDataKey"]
PLAINTEXT = b"for both teams"
ALLOWED = "allowed"
DENIED = "AccessDeniedException"


class Library(Protocol):
    """Encrypts and decrypts with a key of the KMS, through the boto3 client `kms`."""

    def encrypt(self, kms: Any, key: str, plaintext: bytes) -> bytes: ...

    def decrypt(self, kms: Any, key: str, ciphertext: bytes) -> bytes: ...


class Boto3:
    def encrypt(self, kms: Any, key: str, plaintext: bytes) -> bytes:
        return kms.encrypt(KeyId=key, Plaintext=plaintext)["CiphertextBlob"]

    def decrypt(self, kms: Any, key: str, ciphertext: bytes) -> bytes:
        # The ciphertext alone must lead to the other account's key.
        response = kms.decrypt(CiphertextBlob=ciphertext)
        assert response["KeyId"] == key
        return response["Plaintext"]


class Caller:
    """A principal's client at one node, for one thread. It never retries, so it hides no refusal."""

    def __init__(self, cluster: Cluster, principal: str, node: Node) -> None:
        config = Config(client_cert=tuple(variables_of(principal).values()), retries={"total_max_attempts": 1})
        self.kms = boto3.client("kms", "local", endpoint_url=f"https://{node.api}", verify=cluster.ca, config=config)
        self.kms.meta.events.register("after-call", self._note_error)
        self._error: str | None = None

    def attempt(self, use: Callable[[Any], object]) -> str:
        """Returns ALLOWED, or the error code of the KMS, which a library may have wrapped in its own exception."""
        self._error = None
        try:
            use(self.kms)
        except Exception:
            if not self._error:
                raise
        return self._error or ALLOWED

    def _note_error(self, parsed: Any, **_: object) -> None:
        self._error = parsed.get("Error", {}).get("Code")


@dataclass(frozen=True)
class Call:
    began: float
    ended: float
    outcome: str


@dataclass(frozen=True)
class Side:
    """One account's half of the agreement."""

    give: Callable[[], object]
    end: Callable[[], object]


class SharedKey:
    def __init__(self, cluster: Cluster, library: Library, calls_min: int) -> None:
        """Each thread makes at least `calls_min` calls before the access ends, and as many afterwards."""
        self.cluster = cluster
        self.library = library
        self.calls_min = calls_min
        self.owner = Caller(cluster, "a.ada", cluster.nodes[0]).kms
        self.key = self.owner.create_key()["KeyMetadata"]["Arn"]
        self.ciphertext = library.encrypt(self.owner, self.key, PLAINTEXT)
        uses = [self._encrypt, self._decrypt]
        self.foreign = [(Caller(cluster, "b.app", node), use) for node in cluster.nodes for use in uses]
        self.own = (Caller(cluster, "a.app", cluster.nodes[-1]), self._decrypt)
        self.grant = ""
        self.threads: list[Future[None]] = []

    def check_every_way(self) -> None:
        statement = {"Effect": "Allow", "Action": [f"kms:{it}" for it in [*OPERATIONS, "RetireGrant"]]}
        Path("shared.json").write_text(client.policy(statement | {"Resource": self.key}))
        name = f"shared-{self.key[-8:]}"
        self._as_lead_of_b(f"role create {name} --policy shared.json")
        role = Side(
            partial(self._as_lead_of_b, f"principal set-roles b.app --role key-user --role {name}"),
            partial(self._as_lead_of_b, "principal set-roles b.app --role key-user"),
        )
        policy = Side(partial(self._put_policy, {"AWS": APPLICATION}), partial(self._put_policy, None))
        grant = Side(self._create_grant, lambda: self.owner.revoke_grant(KeyId=self.key, GrantId=self.grant))

        for way, owner in (("a key policy", policy), ("a grant", grant)):
            owner.give()
            self._expect(DENIED)
            role.give()
            self._expect(ALLOWED)
            encrypted = self.library.encrypt(self.foreign[0][0].kms, self.key, PLAINTEXT)
            assert self.library.decrypt(self.owner, self.key, encrypted) == PLAINTEXT
            ok(f"{way} shares the key, once the other account's role names the key too")
            self._end_under_load(role.end)
            role.give()
            self._end_under_load(owner.end)
            role.end()
            ok("each side ends the access at once, and the owner's application goes on")

        role.give()
        grant.give()
        holder = Caller(self.cluster, "b.app", self.cluster.nodes[-1]).kms
        self._end_under_load(lambda: holder.retire_grant(KeyId=self.key, GrantId=self.grant))
        self._put_policy("*")
        self._expect(DENIED)
        role.end()
        ok("the grantee can retire its grant, and a key policy for everybody shares nothing")

    def _end_under_load(self, end: Callable[[], object]) -> None:
        with self._load() as histories:
            self._wait_for_calls(histories, since=0)
            asked = time.monotonic()
            end()
            acknowledged = time.monotonic()
            self._wait_for_calls(histories, since=acknowledged)
        *foreign, own = histories
        for calls in foreign:
            assert {call.outcome for call in calls if call.ended < asked} == {ALLOWED}
            assert {call.outcome for call in calls if call.began > acknowledged} == {DENIED}
            assert {call.outcome for call in calls} == {ALLOWED, DENIED}
        assert {call.outcome for call in own} == {ALLOWED}

    @contextmanager
    def _load(self) -> Iterator[list[list[Call]]]:
        """Yields the growing list of each thread's calls. The last thread is the owner's application."""
        users = [*self.foreign, self.own]
        histories: list[list[Call]] = [[] for _ in users]
        stop = threading.Event()

        def repeat(caller: Caller, use: Callable[[Any], object], calls: list[Call]) -> None:
            while not stop.is_set():
                began = time.monotonic()
                outcome = caller.attempt(use)
                calls.append(Call(began, time.monotonic(), outcome))

        with ThreadPoolExecutor(len(users)) as pool:
            self.threads = [pool.submit(repeat, *user, calls) for user, calls in zip(users, histories, strict=True)]
            try:
                yield histories
            finally:
                stop.set()
        for thread in self.threads:
            thread.result()

    def _wait_for_calls(self, histories: list[list[Call]], since: float) -> None:
        def has_enough() -> bool:
            for thread in self.threads:
                if thread.done():
                    thread.result()
            return all(sum(call.began > since for call in calls) >= self.calls_min for calls in histories)

        wait_for("calls of every thread", has_enough)

    def _expect(self, outcome: str) -> None:
        outcomes = [caller.attempt(use) for caller, use in self.foreign]
        assert set(outcomes) == {outcome}, outcomes

    def _encrypt(self, kms: Any) -> None:
        self.library.encrypt(kms, self.key, PLAINTEXT)

    def _decrypt(self, kms: Any) -> None:
        assert self.library.decrypt(kms, self.key, self.ciphertext) == PLAINTEXT

    def _as_lead_of_b(self, arguments: str) -> None:
        run(f"conclave {arguments}", variables_of("b.ada"))

    def _put_policy(self, user: object) -> None:
        allow = {"Effect": "Allow", "Resource": "*"}
        statements = [allow | {"Principal": {"AWS": f"arn:aws:iam::{IDS['a']}:root"}, "Action": "kms:*"}]
        if user:
            statements.append(allow | {"Principal": user, "Action": [f"kms:{it}" for it in OPERATIONS]})
        self.owner.put_key_policy(KeyId=self.key, Policy=client.policy(*statements))

    def _create_grant(self) -> None:
        parties = {"GranteePrincipal": APPLICATION, "RetiringPrincipal": APPLICATION}
        self.grant = self.owner.create_grant(KeyId=self.key, Operations=OPERATIONS, **parties)["GrantId"]
