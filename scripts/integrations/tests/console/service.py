"""Plays a service and the share holders, who run the lines that the console shows."""

import os
import shlex
from pathlib import Path

from integrations.harness.cluster import Cluster, audit
from integrations.harness.processes import Server, listens, ok, refused, run
from integrations.tests.console.session import Session, start_console
from integrations.tests.support.web_identity import Issuer

from lib.harness.issuer import ISSUER_FLAGS

AGENT_PORT = 7480


def enable_issuing_ca(cluster: Cluster) -> None:
    run("conclave certificate ca request")
    run("conclave pki sign-ca --dir demo/pki --request issuing-ca.csr")
    terms = "--client-lifetime 1d --enrolment two-person"
    run(f"conclave certificate ca enable --in issuing-ca.pem {terms} {cluster.share_flags}")


def add_issuer(cluster: Cluster) -> None:
    Issuer()
    run(f"conclave issuer add ci {ISSUER_FLAGS} --keys jwks.json {cluster.share_flags}")


def in_shell(lines: str) -> str:
    return f"bash -ec {shlex.quote(lines)}"


def sign_trust(cluster: Cluster, steps: list[str]) -> None:
    save, sign, add = steps
    run(in_shell(save))
    approvals = [run(in_shell(sign.replace("SHARE_FILE", str(share)))) for share in cluster.shares[:3]]
    Path("approvals").write_text("".join(approvals))
    run(in_shell(add))


class Service:
    """A machine with nothing but the files in its directory. Runs all steps but the last, which is `call`."""

    def __init__(self, directory: Path, steps: list[str]) -> None:
        self._env = dict.fromkeys(name for name in os.environ if name.startswith("CONCLAVE_"))
        *preparation, agent, self._trial = (f"cd {directory}\n{lines}" for lines in steps)
        for lines in preparation:
            run(in_shell(lines), self._env)
        # The agent replaces its shell, and so gets the signal that stops it.
        self.agent = Server("agent", in_shell(f'conclave() {{ exec conclave "$@"; }}\n{agent}'), self._env)
        self.agent.wait_until(lambda: listens(AGENT_PORT))

    def call(self) -> str:
        return run(in_shell(self._trial), self._env).strip()

    def assert_refused(self, reason: str) -> None:
        refused(in_shell(self._trial), reason, self._env)


def check_service(cluster: Cluster, lead: Session, arn: str) -> None:
    """The calls of the lane console_access, without a browser."""
    second = Session(start_console(cluster.create_principal("sam", "key-administrator")))
    role = {"name": "billing", "rights": {"keys": [arn], "actions": ["Encrypt"]}}
    [effect] = lead.call("services/preview", **role)["effects"]
    assert effect["actions"] == [{"action": "Encrypt", "access": "allowed", "conditions": []}], effect
    lead.call("services/create", **role)
    terms = {"name": "billing", "roles": ["billing"], "replace": False, "lifetime_seconds": 3600}
    waiting = lead.attempt("certificates/token", **terms)["error"]["approval_id"]
    [request] = [it for it in second.call("approvals/list") if it["token"] == terms]
    assert request["id"] == waiting
    second.call("approvals/approve", id=waiting, digest=request["digest"], confirm=f"approve {waiting[:8]}")

    machine = Path("machine")
    machine.mkdir()
    (machine / "billing.token").write_text(lead.call("certificates/token", **terms)["file"])
    service = Service(machine, [step["lines"] for step in lead.call("services/show", name="billing")["steps"]])
    assert service.call() == arn
    assert [it["arn"] for it in lead.call("principals/keys", name="billing")["items"]] == [arn]
    serial = audit("--principal billing --action Encrypt")[0]["certificate_serial"]
    lead.call("certificates/revoke", name="billing", serial=serial, reason="", confirm=f"revoke {serial[:8]}")
    service.assert_refused("revoked")
    service.agent.stop()
    ok("a service gets access with a second person's approval, and loses it with its certificate")
