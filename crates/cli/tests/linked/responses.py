"""The whole responses of ReplicateKey and DescribeKey, field by field."""

import json

from domains import ACCOUNT, expect, refused, when_reachable
from ledger import arn


def check(domains):
    """The fields are those that LocalStack's tests have recorded from AWS KMS, and the newer CurrentKeyMaterialId."""
    home, away = domains.names
    created = domains.kms[home].create_key(MultiRegion=True, Description="not inherited")["KeyMetadata"]
    key_id = created["KeyId"]
    missing = f"Key '{arn(away, key_id)}' does not exist"
    refused("NotFoundException", missing, domains.kms[away].describe_key, KeyId=key_id)

    def expect_metadata(metadata, name, role, description):
        del metadata["CreationDate"]
        wanted = {
            "AWSAccountId": ACCOUNT,
            "Arn": arn(name, key_id),
            "CurrentKeyMaterialId": created["CurrentKeyMaterialId"],
            "CustomerMasterKeySpec": "SYMMETRIC_DEFAULT",
            "Description": description,
            "Enabled": True,
            "EncryptionAlgorithms": ["SYMMETRIC_DEFAULT"],
            "KeyId": key_id,
            "KeyManager": "CUSTOMER",
            "KeySpec": "SYMMETRIC_DEFAULT",
            "KeyState": "Enabled",
            "KeyUsage": "ENCRYPT_DECRYPT",
            "MultiRegion": True,
            "MultiRegionConfiguration": {
                "MultiRegionKeyType": role,
                "PrimaryKey": {"Arn": arn(home, key_id), "Region": home},
                "ReplicaKeys": [{"Arn": arn(away, key_id), "Region": away}],
            },
            "Origin": "AWS_KMS",
        }
        expect(f"the key in {name}", metadata, wanted)

    answer = when_reachable(domains.kms[home].replicate_key, KeyId=created["Arn"], ReplicaRegion=away)
    expect("the fields", sorted(answer), ["ReplicaKeyMetadata", "ReplicaPolicy", "ResponseMetadata"])
    expect_metadata(answer["ReplicaKeyMetadata"], away, "REPLICA", "")
    policy = domains.kms[away].get_key_policy(KeyId=key_id)["Policy"]
    expect("the policy", json.loads(answer["ReplicaPolicy"]), json.loads(policy))
    expect("the policy's id", json.loads(policy)["Id"], "key-default-1")
    for name, role, description in ((home, "PRIMARY", "not inherited"), (away, "REPLICA", "")):
        expect_metadata(domains.kms[name].describe_key(KeyId=key_id)["KeyMetadata"], name, role, description)

    not_primary = f"{arn(away, key_id)} is not a multi-region primary key."
    refused(
        "UnsupportedOperationException", not_primary, domains.kms[away].replicate_key, KeyId=key_id, ReplicaRegion=home
    )
    refused("NotFoundException", f"Invalid arn {home}", domains.kms[away].describe_key, KeyId=created["Arn"])
