"""An agent of a further account signs with its own key, and with a key that another account shares."""

from pathlib import Path

from integrations.harness.cluster import Cluster, audit, variables_of
from integrations.harness.processes import ok, refused, run
from integrations.tests.short.pkcs11 import DIGEST, ECDSA, sign_ecdsa
from integrations.tests.support.accounts import IDS
from integrations.tests.support.pkcs11 import SOCKET, create_keys, serve
from integrations.tests.support.pkcs11_library import LIBRARY, Library, Result, Session, result_of

from lib.harness.client import policy

NEEDS = [LIBRARY]
ACTIONS = ["kms:GetPublicKey", "kms:Sign"]


def main() -> None:
    Cluster("--accounts a,b")
    owner, operator, application = (variables_of(name) for name in ("a.ada", "b.ada", "b.app"))
    shared = create_keys("p384", env=owner)["p384"]
    create_keys("p256", env=operator)
    refused(f"conclave agent --check --pkcs11-socket {SOCKET} --pkcs11-key p384", "NotFoundException", application)

    own = {"Effect": "Allow", "Principal": {"AWS": IDS["a"]}, "Action": "kms:*", "Resource": "*"}
    guest = {"Effect": "Allow", "Principal": {"AWS": IDS["b"]}, "Action": ACTIONS, "Resource": "*"}
    run(f"conclave key policy put p384 --in {write_policy(own, guest)}", owner)
    role = {"Effect": "Allow", "Action": ACTIONS, "Resource": shared}
    run(f"conclave role create shared --policy {write_policy(role)}", operator)
    run("conclave principal set-roles b.app --role key-user --role shared", operator)

    serve("p256", shared, env=application)
    library = Library()
    slots = library.slots()
    assert list(slots) == ["p256", shared.rpartition("/")[2].replace("-", "")]
    sessions = [Session(library, slot) for slot in slots.values()]
    for session in sessions:
        sign_ecdsa(session)
    assert len(audit("--action Sign --principal b.app --outcome success")) == 2
    ok("an alias means the agent's own account, and an ARN reaches the shared key")

    run(f"conclave key policy put p384 --in {write_policy(own)}", owner)
    assert result_of(sessions[1].sign, ECDSA, DIGEST) == Result.FUNCTION_REJECTED
    sign_ecdsa(sessions[0])
    ok("the owner ends the access at once, and the agent's own key still signs")


def write_policy(*statements: object) -> str:
    Path("policy.json").write_text(policy(*statements))
    return "policy.json"
