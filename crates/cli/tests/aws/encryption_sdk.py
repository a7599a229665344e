"""The AWS Encryption SDK: encrypts a file through one node and decrypts through a different node."""

import io
import logging
import os
import subprocess

import aws_encryption_sdk
from aws_cryptographic_material_providers.mpl import AwsCryptographicMaterialProviders
from aws_cryptographic_material_providers.mpl.config import MaterialProvidersConfig
from aws_cryptographic_material_providers.mpl.models import CreateAwsKmsKeyringInput
from aws_encryption_sdk import Algorithm, CommitmentPolicy

from harness import NODES, expect, expect_that, fail, make_key

# The SDK logs every exception, and some exceptions are expected here.
logging.getLogger("aws_encryption_sdk").addHandler(logging.NullHandler())

sdk = aws_encryption_sdk.EncryptionSDKClient(
    commitment_policy=CommitmentPolicy.REQUIRE_ENCRYPT_REQUIRE_DECRYPT
)
providers = AwsCryptographicMaterialProviders(config=MaterialProvidersConfig())


def keyring(node, key):
    return providers.create_aws_kms_keyring(CreateAwsKmsKeyringInput(kms_key_id=key, kms_client=node))


def a_file_crosses_the_cluster():
    key = make_key()["Arn"]
    plain = os.urandom(1 << 20)
    context = {"file": "of 1 MiB"}
    with sdk.stream(
        mode="e", source=io.BytesIO(plain), keyring=keyring(NODES[0], key), encryption_context=context
    ) as stream:
        sealed = stream.read()
    expect_that("sealed", len(sealed) > len(plain))
    for node in (NODES[1], NODES[2]):
        with sdk.stream(mode="d", source=io.BytesIO(sealed), keyring=keyring(node, key)) as stream:
            opened = stream.read()
            actual = stream.header.encryption_context["file"]
        expect_that("opened is what was sealed", opened == plain)
        expect("its context", actual, "of 1 MiB")
    damaged = bytearray(sealed)
    damaged[len(damaged) // 2] ^= 1
    other = make_key()["Arn"]
    for what, source, ring in (
        ("damaged", bytes(damaged), keyring(NODES[1], key)),
        ("another key", sealed, keyring(NODES[1], other)),
    ):
        try:
            sdk.decrypt(source=source, keyring=ring)
        except Exception:  # one of several classes of the SDK and of its libraries
            expect(what, True, True)
        else:
            fail(f"{what}: opened")


def the_command_line_and_the_sdk_read_each_other():
    key, context = make_key()["Arn"], {"file": "", "ä": "b"}
    ring = keyring(NODES[0], key)

    def conclave(data, *arguments):
        options = [f"--context={name}={value}" for name, value in context.items()]
        return subprocess.run(["conclave", *arguments, *options], input=data, capture_output=True, check=False)

    for length in (0, 4096, 65536, 200_001):
        plain = os.urandom(length)
        opened, header = sdk.decrypt(source=conclave(plain, "encrypt", key, "--envelope").stdout, keyring=ring)
        expect_that(f"{length} bytes from the command", (opened, header.encryption_context) == (plain, context | {"conclave-envelope": ""}))
        for suite in (Algorithm.AES_256_GCM_HKDF_SHA512_COMMIT_KEY, Algorithm.AES_256_GCM_HKDF_SHA512_COMMIT_KEY_ECDSA_P384):
            sealed, _ = sdk.encrypt(source=plain, keyring=ring, encryption_context=context, algorithm=suite)
            done = conclave(sealed, "decrypt", *([] if suite.signing_algorithm_info else ["--allow-unsigned"]))
            expect_that(f"{length} bytes, {suite.name}", (done.returncode, done.stdout) == (0, plain), done.stderr)
    # A data key must not pass for a small ciphertext, or the other way round.
    (data_key,) = sdk.decrypt(source=conclave(b"", "encrypt", key, "--envelope").stdout, keyring=ring)[1].encrypted_data_keys
    expect("a bare data key", conclave(data_key.encrypted_data_key, "decrypt").returncode, 1)
    unsigned, _ = sdk.encrypt(source=plain, keyring=ring, encryption_context=context, algorithm=Algorithm.AES_256_GCM_HKDF_SHA512_COMMIT_KEY)
    expect_that("an unmarked message", b"--allow-unsigned" in conclave(unsigned, "decrypt").stderr)
    forged = conclave(sealed[:-1] + bytes([sealed[-1] ^ 1]), "decrypt")
    expect_that("a wrong signature", b"the signature is wrong" in forged.stderr and forged.stdout != plain, forged.stderr)


SECTIONS = [a_file_crosses_the_cluster, the_command_line_and_the_sdk_read_each_other]
