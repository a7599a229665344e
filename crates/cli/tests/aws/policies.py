"""Default, custom and malformed key policies, with the responses and errors of AWS KMS."""

import json

from errors import arn_of
from harness import ACCOUNT, expect, expect_fields, expect_that, make_key, node, refused

ROOT = f"arn:aws:iam::{ACCOUNT}:root"
MALFORMED = "MalformedPolicyDocumentException"
LOCKOUT = "The new key policy will not allow you to update the key policy in the future."


def policy(**changed):
    statement = {"Effect": "Allow", "Principal": {"AWS": ROOT}, "Action": "kms:*", "Resource": "*"}
    statement.update(changed)
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def the_default_policy():
    key = make_key()
    for name in ({}, {"PolicyName": "default"}):
        response = node().get_key_policy(KeyId=key["Arn"], **name)
        expect_fields("GetKeyPolicy", response, ["Policy", "PolicyName"])
        expect("PolicyName", response["PolicyName"], "default")
        expect("Policy", json.loads(response["Policy"]), {
            "Version": "2012-10-17",
            "Id": "key-default-1",
            "Statement": [{
                "Sid": "Enable IAM User Permissions",
                "Effect": "Allow",
                "Principal": {"AWS": ROOT},
                "Action": "kms:*",
                "Resource": "*",
            }],
        })  # fmt: skip
    response = node().list_key_policies(KeyId=key["KeyId"])
    expect_fields("ListKeyPolicies", response, ["PolicyNames", "Truncated"])
    expect("ListKeyPolicies", (response["PolicyNames"], response["Truncated"]), (["default"], False))


def another_policy():
    key = make_key()["KeyId"]
    given = policy(Sid="With spaces", Condition={"StringEquals": {"kms:CallerAccount": ["a", "b"]}})
    both = json.loads(given)
    both["Statement"] += json.loads(policy())["Statement"]
    for given in (policy(), json.dumps(both, indent=1)):
        expect_fields("PutKeyPolicy", node().put_key_policy(KeyId=key, Policy=given), [])
        expect("as it was put", node().get_key_policy(KeyId=key)["Policy"], given)
    created = make_key(Policy=policy(), Description="with a policy")["KeyId"]
    expect("CreateKey", node().get_key_policy(KeyId=created)["Policy"], policy())
    closed = policy(Effect="Deny")
    node().put_key_policy(KeyId=key, Policy=closed, BypassPolicyLockoutSafetyCheck=True)
    code = "AccessDeniedException"
    refused("a Deny", node().encrypt, code, lambda actual: "explicit deny" in actual, KeyId=key, Plaintext=b"x")


def malformed_policies():
    key = make_key()["KeyId"]
    put = node().put_key_policy
    principals = "Policy contains a statement with one or more invalid principals."
    foreign = {"AWS": "arn:aws:iam::999999999999:root"}
    for given, begins in {
        "x": "This policy contains invalid Json",
        "{}": "The policy: Statement is missing",
        policy(Effect="Maybe"): "Statement[0].Effect: 'Maybe' is not Allow, Deny or Alert",
        policy(Action="s3:*"): "Statement[0].Action: 's3:*' is not",
        policy(Principal=foreign): principals,
        policy(Principal={"AWS": "nobody"}): principals,
        policy(Condition={"Foo": {}}): "Statement[0].Condition: 'Foo' is not an IAM condition operator",
        policy(Condition={"StringEquals": {"kms:ViaService": "a"}}): "Statement[0].Condition",
        policy(Effect="Deny"): LOCKOUT,
        policy(Action="kms:Encrypt"): LOCKOUT,
    }.items():
        def has_prefix(actual, begins=begins):
            return actual.startswith(begins)

        refused(f"{given:.80}", put, MALFORMED, has_prefix, KeyId=key, Policy=given)
        refused(f"CreateKey {given:.80}", node().create_key, MALFORMED, has_prefix, Policy=given)
    long = policy() + " " * (32 << 10)
    code = "LimitExceededException"
    refused("long", put, code, lambda actual: "at most 32768" in actual, KeyId=key, Policy=long)
    code = "NotFoundException"
    for call, more in ((put, {"Policy": policy()}), (node().get_key_policy, {})):
        named = {"KeyId": key, "PolicyName": "other", **more}
        refused("name", call, code, lambda actual: actual.startswith("No such policy exists"), **named)
        named = {"KeyId": "alias/aws-clients", **more}
        refused("alias", call, code, "Invalid keyId 'alias/aws-clients'", **named)
    node().schedule_key_deletion(KeyId=key, PendingWindowInDays=7)
    # The policy must stay editable, in case it forbids cancelling the deletion.
    put(KeyId=key, Policy=policy())
    expect_that("still shown", node().get_key_policy(KeyId=key)["Policy"])


SECTIONS = [the_default_policy, another_policy, malformed_policies]
