"""The AWS CLI, SOPS, boto3 and the Encryption SDK, configured only by the environment."""

import json
import sys

from harness import ACCOUNT, blocks, expect, expect_that, make_key, node, refused
from tools.ways import GUIDE, WAYS


def the_commands_of_the_guide_run():
    for way in WAYS:
        output = way.run("".join(blocks(GUIDE, "sh", "AWS CLI") + blocks(GUIDE, "sh", "SOPS")))
        expect_that(f"{way.name}: identity", f"arn:aws:iam::{ACCOUNT}:user/dev" in output, output)
        expect_that(f"{way.name}: plaintexts", "\nhello\n" in output and output.endswith("password: hunter2\n"), output)
        expect_that(f"{way.name}: SOPS encrypts", "hunter2" not in (way.directory / "secrets.enc.yaml").read_text())
        node().delete_alias(AliasName="alias/demo")


def boto3_and_the_encryption_sdk_need_no_settings():
    envelope = blocks("aws-clients.md", "python", "AWS Encryption SDK for Python")[0]
    for way in WAYS:
        program = f"import boto3\nnodes, key = [boto3.client('kms')] * 3, {make_key()['Arn']!r}\n{envelope}print(len(plain))"
        expect(way.name, way.run('"$PYTHON" -c "$PROGRAM"', PYTHON=sys.executable, PROGRAM=program), "1000000\n")


def errors_and_retries_arrive_unchanged():
    for way in WAYS:
        kms = way.client()
        refused(way.name, kms.describe_key, "NotFoundException", "Invalid keyId 'ä%20'", KeyId="ä%20")
        refused(way.name, kms.decrypt, "InvalidCiphertextException", "", CiphertextBlob=b"x")
        too_large = "a request has at most 65536 bytes"
        refused(way.name, kms.decrypt, "RequestEntityTooLargeException", too_large, CiphertextBlob=bytes(8 << 20))
        refused(way.name, way.client(region_name="us-east-1").list_keys, "InvalidSignatureException", lambda text: "'local'" in text)
        only = "of STS, only GetCallerIdentity is offered, and at a SigV4 listener AssumeRoleWithWebIdentity"
        refused(way.name, way.client("sts").get_session_token, "UnknownOperationException", only)
        wrong = way.client("sts", aws_secret_access_key="wrong").get_caller_identity
        refused(way.name, wrong, "UnrecognizedClientException", lambda text: "signature is wrong" in text)

        # The second attempt of a call must get the first attempt's key.
        responses = []

        def retry_once(response, **_):
            responses.append(json.loads(response[0].content))
            return 0 if len(responses) == 1 else None

        kms.meta.events.register_first("needs-retry.kms.CreateKey", retry_once)
        kms.create_key()
        expect(f"{way.name}: attempts", responses, [responses[0]] * 2)


SECTIONS = [the_commands_of_the_guide_run, boto3_and_the_encryption_sdk_need_no_settings, errors_and_retries_arrive_unchanged]
