"""Steps for principals, roles, policies, approvals and second factors."""

from compatibility.session.recorder import Recorder
from lib.harness import totp
from lib.harness.client import policy

ALLOW_ENCRYPT = {"Sid": "Use", "Effect": "Allow", "Action": "kms:Encrypt"}
ALLOW_ACCOUNT = {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:root"}, "Action": "kms:*"}
DENY_WITHOUT_APPROVAL = {
    "Effect": "Deny",
    "Principal": "*",
    "Action": ["kms:Encrypt", "kms:PutKeyPolicy"],
    "Condition": {"NumericLessThan": {"conclave:Approvals": 1}},
}


def roles_and_principals(session: Recorder) -> None:
    session.client.write("use.json", policy(ALLOW_ENCRYPT))
    session.step("role create", "lending --policy use.json --description text")
    session.step("role attach-policy", "lending --policy use.json --name second")
    session.step("role show", "lending")
    session.step("role detach-policy", "lending second")
    session.step("role list")
    session.step("principal create", "ann --role lending --tag team=a")
    session.step("principal set-tags", "ann --tag team=b")
    session.step("principal set-roles", "ann --role key-user")
    session.step("principal remove", "ann")
    session.step("role delete", "lending")


def credentials(session: Recorder) -> None:
    user = session.as_principal("key-user")
    created = user.step("access-key create")
    session.step("access-key list", "--all")
    user.step("access-key delete", created["access_key_id"])
    enrolled = user.step("mfa enroll")
    user.step("mfa verify", totp.next_code(enrolled["secret"]))
    session.step("mfa reset", "key-user")


def schedules(session: Recorder) -> None:
    hours = "--days mon-fri --opens 08:00 --for 10h --time-zone Europe/Berlin"
    session.client.call(f"schedule set spare {hours}")
    session.step("schedule set", f"office {hours}")
    session.step("schedule list")
    session.step("schedule delete", "spare")


def decisions(session: Recorder) -> None:
    session.step("policy simulate", "--principal key-user --action kms:Decrypt --key main --context table=loans")
    session.as_principal("auditor").client.attempt("encrypt main --in message --context a=b --request-id denied-1")
    session.step("policy explain", "denied-1")


def policies_as_files(session: Recorder) -> None:
    client = session.client
    client.write("access/policies/use.json", policy(ALLOW_ENCRYPT))
    client.write(
        "access/all.toml",
        '[roles.files]\ndescription = "text"\npolicies = ["policies/use.json"]\n'
        '[principals.service]\nroles = ["files"]\ntags = { team = "a" }\n'
        "[keys.records]\nrotation_days = 365\n",
    )
    session.step("policy check", "access")
    client.write("invalid.json", policy({"Effect": "Allow", "Action": "kms:NoSuchAction"}))
    session.step("policy check", "invalid.json", "invalid", codes=[1])
    session.step("apply", "-f access --yes")
    client.call("pki issue client service --dir dev/pki --days 1")
    client.as_principal("service").call("encrypt records --in message")
    client.write("access/policies/use.json", policy(ALLOW_ENCRYPT | {"Action": "kms:Decrypt"}))
    session.step("policy replay", "--files access --since 1d", codes=[1])
    session.step("apply", "-f access --plan", "breaking plan", codes=[1])


def approvals(session: Recorder) -> None:
    """Afterwards, a change of the access settings needs an approval, so this scene is the last of the module."""
    client, approver, user = session.client, session.as_principal("auditor"), session.as_principal("key-importer")
    client.call("key create --alias guarded")
    client.write("guarded.json", policy(ALLOW_ACCOUNT, DENY_WITHOUT_APPROVAL))
    client.call("key policy put guarded --in guarded.json --bypass-lockout-check")
    session.step("access set", "--approver auditor --threshold 1 --approval-lifetime 1h")
    session.step("access settings")

    request = "key-user --for 1h --reason incident"
    user.client.attempt(f"access request {request}")
    request_id = approver.client.call("approval list")["requests"][0]["id"]
    approver.step("approval approve", f"{request_id} --yes")
    approver.step("approval show", request_id)
    user.step("access request", request)
    user.client.call("encrypt main --in message")
    session.step("principal list")
    user.step("access end", "key-user")

    client.attempt("encrypt guarded --in message --context table=loans")
    client.attempt("key policy put guarded --in guarded.json --bypass-lockout-check")
    approver.step("approval reject", approver.step("approval list")["requests"][0]["id"])


SCENES = [roles_and_principals, credentials, schedules, decisions, policies_as_files, approvals]
