"""Steps for keys, aliases, grants and cryptography."""

import json

from compatibility.session.recorder import Recorder

CONTEXT = "--context table=loans"


def key_life_cycle(session: Recorder) -> None:
    session.step("key create", "--alias life --description text --tag team=a")
    session.step("key describe", "life")
    session.step("key list")
    session.step("key list", "--ids-only --limit 5", "ids only")
    session.step("key list", "--sort created", "search")
    session.step("key update-description", "--key life --description other")
    session.step("key tag", "life --tag cost=1 --tag site=2")
    session.step("key untag", "life --tag cost")
    session.step("key tags", "life")
    session.step("key rotate", "life")
    session.step("key rotation enable", "life --days 90")
    session.step("key rotation status", "life")
    session.step("key rotation list", "life")
    session.step("key rotation disable", "life")
    document = session.step("key policy get", "life")["policy"]
    session.client.write("key-policy.json", document if isinstance(document, str) else json.dumps(document))
    session.step("key policy put", "life --in key-policy.json")
    session.step("key disable", "life")
    session.step("key enable", "life")
    session.step("key schedule-deletion", "life --days 7")
    session.step("key cancel-deletion", "life")


def imported_material(session: Recorder) -> None:
    session.client.call("key create --alias imported --external")
    session.client.write("material", bytes(range(32)))
    # A node generates the RSA wrapping key at a low priority, which can take over 30 s on a busy machine.
    session.step("key import", "imported --in material --expires 30d --description text", attempts=2)
    session.step("key rotation list", "imported", "imported")
    session.step("key delete-material", "imported")


def aliases(session: Recorder) -> None:
    session.step("alias create", "second main")
    session.step("alias update", "second --key main")
    session.step("alias list")
    session.step("alias delete", "second")


def grants(session: Recorder) -> None:
    common = "main --grantee key-user --operation Decrypt"
    first = session.step("grant create", f"{common} --retiring dev --name first {CONTEXT}")
    second = session.client.call(f"grant create {common} --context-subset table=loans")
    session.step("grant list", "main")
    session.step("grant list", "--retirable-by dev", "retirable")
    session.step("grant retire", f"--token={first['grant_token']}")
    session.step("grant revoke", f"main --grant {second['grant_id']}")


def encryption(session: Recorder) -> None:
    session.step("encrypt", f"main --in message {CONTEXT}")
    session.step("encrypt", f"main --in message --out small.enc {CONTEXT}", "to a file")
    session.step("decrypt", f"--in small.enc {CONTEXT}")
    session.step("decrypt", f"main --in small.enc --out small.out {CONTEXT}", "to a file")
    session.step("re-encrypt", f"--to main --in small.enc {CONTEXT} --to-context table=archive")
    session.step("re-encrypt", f"--to main --in small.enc --out again.enc {CONTEXT}", "to a file")
    session.step("encrypt", "main --envelope --in message --out large.enc", "envelope")
    session.step("decrypt", "--in large.enc --out large.out", "envelope")
    session.step("data-key", f"main --bytes 16 {CONTEXT}")
    session.step("data-key", "main --without-plaintext", "without plaintext")
    session.step("random", "--bytes 16")
    session.step("random", "--bytes 16 --out random", "to a file")


def signatures(session: Recorder) -> None:
    session.step("key create", "--alias signer --spec ECC_NIST_P256 --usage SIGN_VERIFY", "key pair")
    session.step("key public-key", "signer")
    session.step("key public-key", "signer --der --out signer.der", "to a file")
    signing = "signer --algorithm ECDSA_SHA_256 --in message"
    session.step("key sign", signing)
    session.step("key sign", f"{signing} --out signature", "to a file")
    session.step("key verify", f"{signing} --signature signature")
    session.client.call("key create --alias mac --spec HMAC_256 --usage GENERATE_VERIFY_MAC")
    mac = "mac --algorithm HMAC_SHA_256 --in message"
    session.step("key mac", mac)
    session.step("key mac", f"{mac} --out mac", "to a file")
    session.step("key verify-mac", f"{mac} --signature mac")


SCENES = [key_life_cycle, imported_material, aliases, grants, encryption, signatures]
