"""The lifecycle of keys: create, describe, list, disable, rotate and delete, with the responses of AWS KMS."""

import datetime
import re
import subprocess

from harness import ACCOUNT, NODES, REGION, expect, expect_fields, expect_that, make_key, node

ALWAYS = {
    "AWSAccountId", "Arn", "CreationDate", "Description", "Enabled", "KeyId", "KeyManager",
    "KeySpec", "KeyState", "KeyUsage", "MultiRegion", "Origin",
}  # fmt: skip
RSA_SIGNING = [
    f"RSASSA_{padding}_SHA_{bits}" for padding in ("PKCS1_V1_5", "PSS") for bits in (256, 384, 512)
]
RSA = ["RSA_2048", "RSA_3072", "RSA_4096"]
NIST = {"ECC_NIST_P256": "256", "ECC_NIST_P384": "384", "ECC_NIST_P521": "512"}

# Maps every (spec, usage) to the name and value of the field that lists the algorithms.
KINDS = {
    ("SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT"): ("EncryptionAlgorithms", ["SYMMETRIC_DEFAULT"]),
    ("ECC_SECG_P256K1", "SIGN_VERIFY"): ("SigningAlgorithms", ["ECDSA_SHA_256"]),
    ("ECC_NIST_EDWARDS25519", "SIGN_VERIFY"): (
        "SigningAlgorithms",
        ["ED25519_PH_SHA_512", "ED25519_SHA_512"],
    ),
}
for spec in RSA:
    oaep = ["RSAES_OAEP_SHA_1", "RSAES_OAEP_SHA_256"]
    KINDS[spec, "ENCRYPT_DECRYPT"] = ("EncryptionAlgorithms", oaep)
    KINDS[spec, "SIGN_VERIFY"] = ("SigningAlgorithms", RSA_SIGNING)
for spec, bits in NIST.items():
    KINDS[spec, "SIGN_VERIFY"] = ("SigningAlgorithms", [f"ECDSA_SHA_{bits}"])
    KINDS[spec, "KEY_AGREEMENT"] = ("KeyAgreementAlgorithms", ["ECDH"])
for bits in (224, 256, 384, 512):
    KINDS[f"HMAC_{bits}", "GENERATE_VERIFY_MAC"] = ("MacAlgorithms", [f"HMAC_SHA_{bits}"])
for size in (44, 65, 87):
    KINDS[f"ML_DSA_{size}", "SIGN_VERIFY"] = ("SigningAlgorithms", ["ML_DSA_SHAKE_256"])
for size in (512, 768, 1024):
    KINDS[f"ML_KEM_{size}", "ENCAPSULATE_DECAPSULATE"] = ("EncapsulationAlgorithms", ["ML_KEM"])

# One key of each kind, for all the other checks.
created = {}


def has_old_name(spec):
    """CustomerMasterKeySpec is deprecated and lacks the newer key specs."""
    return not spec.startswith(("ML_", "ECC_NIST_EDWARDS"))


def metadata_fields(spec, listed, *more):
    of_spec = {listed, *more}
    if has_old_name(spec):
        of_spec.add("CustomerMasterKeySpec")
    if spec == "SYMMETRIC_DEFAULT":
        of_spec.add("CurrentKeyMaterialId")
    return ALWAYS | of_spec


def every_kind_is_created_and_described():
    now = datetime.datetime.now(datetime.UTC)
    for (spec, usage), (listed, algorithms) in KINDS.items():
        what = f"CreateKey {spec} {usage}"
        description = f"{usage} with é"
        response = node().create_key(KeySpec=spec, KeyUsage=usage, Description=description)
        metadata = response["KeyMetadata"]
        created[spec, usage] = metadata["Arn"]
        expect_fields(what, metadata, metadata_fields(spec, listed))
        expect(f"{what}: algorithms", sorted(metadata[listed]), algorithms)
        key_id = metadata["KeyId"]
        expect_that(f"{what}: KeyId", re.fullmatch(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", key_id))
        expect(f"{what}: Arn", metadata["Arn"], f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key_id}")
        wanted = {
            "AWSAccountId": ACCOUNT, "Enabled": True, "KeyManager": "CUSTOMER", "KeySpec": spec,
            "KeyState": "Enabled", "KeyUsage": usage, "MultiRegion": False, "Origin": "AWS_KMS",
            "Description": description,
        }  # fmt: skip
        for name, value in wanted.items():
            expect(f"{what}: {name}", metadata[name], value)
        if has_old_name(spec):
            expect(f"{what}: old spec", metadata["CustomerMasterKeySpec"], spec)
        if spec == "SYMMETRIC_DEFAULT":
            material = metadata["CurrentKeyMaterialId"]
            expect_that(f"{what}: material", re.fullmatch("[0-9a-f]{64}", material), material)
        age = abs((metadata["CreationDate"] - now).total_seconds())
        expect_that(f"{what}: CreationDate", age < 600, age)
        for name in (key_id, metadata["Arn"]):
            described = node().describe_key(KeyId=name)["KeyMetadata"]
            expect(f"DescribeKey {spec} {usage}", described, metadata)


def omitted_parameters_have_their_defaults():
    metadata = make_key()
    expect("CreateKey without arguments", metadata["KeySpec"], "SYMMETRIC_DEFAULT")
    expect("its description", metadata["Description"], "")
    old = make_key(CustomerMasterKeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")
    expect("CreateKey by the old name", old["KeySpec"], "RSA_2048")
    tagged = make_key(Tags=[{"TagKey": "team", "TagValue": "a"}, {"TagKey": "x", "TagValue": ""}])
    expect_fields("CreateKey with tags", tagged, metadata_fields("SYMMETRIC_DEFAULT", "EncryptionAlgorithms"))


def a_key_for_import_waits_for_it():
    metadata = make_key(Origin="EXTERNAL")
    wanted = metadata_fields("SYMMETRIC_DEFAULT", "EncryptionAlgorithms") - {"CurrentKeyMaterialId"}
    expect_fields("CreateKey EXTERNAL", metadata, wanted)
    actual = {name: metadata[name] for name in ("Enabled", "KeyState", "Origin")}
    expect("its state", actual, {"Enabled": False, "KeyState": "PendingImport", "Origin": "EXTERNAL"})


def pages_of_keys_hold_each_key_once():
    paginator = NODES[1].get_paginator("list_keys")
    pages = list(paginator.paginate(PaginationConfig={"PageSize": 7}))
    keys = [entry for page in pages for entry in page["Keys"]]
    for page in pages[:-1]:
        expect_fields("ListKeys, a page", page, {"Keys", "Truncated", "NextMarker"})
        expect("ListKeys, a page", (len(page["Keys"]), page["Truncated"]), (7, True))
    expect_fields("ListKeys, the last page", pages[-1], {"Keys", "Truncated"})
    expect("ListKeys, the last page", pages[-1]["Truncated"], False)
    arns = [entry["KeyArn"] for entry in keys]
    expect("each once", len(arns), len(set(arns)))
    expect("all of them", sorted(set(created.values()) - set(arns)), [])
    for entry in keys:
        expect("an entry", set(entry), {"KeyId", "KeyArn"})
        expect_that("its names", entry["KeyArn"].endswith(f":key/{entry['KeyId']}"))
    whole = NODES[2].list_keys()
    expect("ListKeys in one page", [entry["KeyArn"] for entry in whole["Keys"]], arns[:100])


def a_key_goes_through_its_states():
    metadata = make_key(Description="to be deleted")
    arn, key_id = metadata["Arn"], metadata["KeyId"]
    expect_fields("DisableKey", NODES[0].disable_key(KeyId=key_id), set())
    actual = NODES[1].describe_key(KeyId=arn)["KeyMetadata"]
    expect("disabled", (actual["KeyState"], actual["Enabled"]), ("Disabled", False))
    expect_fields("EnableKey", NODES[1].enable_key(KeyId=arn), set())
    actual = NODES[2].describe_key(KeyId=arn)["KeyMetadata"]
    expect("enabled", (actual["KeyState"], actual["Enabled"]), ("Enabled", True))
    response = NODES[2].schedule_key_deletion(KeyId=key_id, PendingWindowInDays=7)
    wanted = {"KeyId", "DeletionDate", "KeyState", "PendingWindowInDays"}
    expect_fields("ScheduleKeyDeletion", response, wanted)
    actual = [response[name] for name in ("KeyId", "KeyState", "PendingWindowInDays")]
    expect("ScheduleKeyDeletion", actual, [arn, "PendingDeletion", 7])
    days = (response["DeletionDate"] - metadata["CreationDate"]).total_seconds() / 86400
    expect_that("its date", 7 <= days < 7.1, days)
    actual = NODES[0].describe_key(KeyId=arn)["KeyMetadata"]
    wanted = metadata_fields("SYMMETRIC_DEFAULT", "EncryptionAlgorithms", "DeletionDate")
    expect_fields("DescribeKey, pending deletion", actual, wanted)
    expect("its date again", actual["DeletionDate"], response["DeletionDate"])
    response = expect_fields("CancelKeyDeletion", NODES[1].cancel_key_deletion(KeyId=arn), {"KeyId"})
    expect("CancelKeyDeletion", response["KeyId"], arn)
    actual = NODES[2].describe_key(KeyId=arn)["KeyMetadata"]
    expect("kept", actual["KeyState"], "Disabled")
    response = NODES[0].schedule_key_deletion(KeyId=arn)
    expect("30 days by default", response["PendingWindowInDays"], 30)


def rotation_keeps_what_was_encrypted():
    key = make_key()
    arn, first = key["Arn"], key["CurrentKeyMaterialId"]
    old = NODES[0].encrypt(KeyId=arn, Plaintext=b"before")["CiphertextBlob"]
    response = expect_fields("RotateKeyOnDemand", NODES[1].rotate_key_on_demand(KeyId=arn), {"KeyId"})
    expect("RotateKeyOnDemand", response["KeyId"], arn)
    second = NODES[2].describe_key(KeyId=arn)["KeyMetadata"]["CurrentKeyMaterialId"]
    expect_that("another material", second != first, second)
    new = NODES[0].encrypt(KeyId=arn, Plaintext=b"after")["CiphertextBlob"]
    for blob, plaintext, material in ((old, b"before", first), (new, b"after", second)):
        response = NODES[2].decrypt(CiphertextBlob=blob)
        actual = (response["Plaintext"], response["KeyMaterialId"])
        expect("Decrypt after a rotation", actual, (plaintext, material))


def an_alias_of_the_command_line_names_the_key():
    """The AWS API sees a key that was created through the gRPC API."""
    command = ["conclave", "key", "create", "--alias", "alias/aws-clients"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    alias = f"arn:aws:kms:{REGION}:{ACCOUNT}:alias/aws-clients"
    arn = NODES[0].describe_key(KeyId="alias/aws-clients")["KeyMetadata"]["Arn"]
    response = NODES[1].encrypt(KeyId=alias, Plaintext=b"by alias")
    expect("Encrypt by alias", response["KeyId"], arn)
    actual = NODES[2].decrypt(KeyId="alias/aws-clients", CiphertextBlob=response["CiphertextBlob"])
    expect("Decrypt by alias", (actual["Plaintext"], actual["KeyId"]), (b"by alias", arn))


SECTIONS = [
    every_kind_is_created_and_described,
    omitted_parameters_have_their_defaults,
    a_key_for_import_waits_for_it,
    pages_of_keys_hold_each_key_once,
    a_key_goes_through_its_states,
    rotation_keeps_what_was_encrypted,
    an_alias_of_the_command_line_names_the_key,
]
