"""docs/guides/tokens.md: PyJWT and jose verify tokens with the published set, across a rotation."""

import base64
import json
import re
import time

import jwt
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from harness import expect, expect_that, node

from examples.reader import NODE_MODULES, Reader

READER = Reader("tokens.md")
# Each verifier, and its error for a `kid` that the set lacks.
VERIFIERS = {"python3 verify_token.py": "Unable to find a signing key"}
SIGNERS = ["python3 sign_token.py"]
if NODE_MODULES:
    VERIFIERS["node verify_token.mjs"] = "ERR_JWKS_NO_MATCHING_KEY"
    SIGNERS.append("node sign_token.mjs")


def encode(part: dict[str, object]) -> str:
    return base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=")


def sign_in_every_way(alias: str, alg: str, algorithm: str) -> dict[str, str]:
    """A token from each example, and one from the command line."""
    tokens = {signer: READER.run(f"{signer} {alias} {alg}") for signer in SIGNERS}
    kid = node().describe_key(KeyId=alias)["KeyMetadata"]["KeyId"]
    claims = {"sub": "ada", "aud": "shop", "exp": int(time.time()) + 900}
    message = f"{encode({'alg': alg, 'kid': kid})}.{encode(claims)}"
    signature = READER.run(f"conclave key sign {kid} --algorithm {algorithm} --jwt", message)
    return tokens | {"conclave key sign": f"{message}.{signature}"}


def publish(*keys: str) -> None:
    READER.run(f"conclave key public-key --jwks {' '.join(keys)} --out www/jwks.json")


def expect_verdict(what: str, alg: str, tokens: dict[str, str], *, is_valid: bool) -> None:
    for verifier, no_key in VERIFIERS.items():
        for signer, token in tokens.items():
            done = READER.attempt(f"{verifier} {READER.url}/jwks.json {alg}", token)
            outcome = (done.returncode, done.stdout, no_key in done.stderr)
            wanted = (0, "ada\n", False) if is_valid else (1, "", True)
            expect_that(f"{alg}, {what}: {signer}, then {verifier}", outcome == wanted, done.stderr)


def the_guide_shows_the_examples_and_runs() -> None:
    READER.expect_files("token")
    READER.follow()


def a_rotation_breaks_no_token() -> None:
    rows = re.findall(r"^\| (\w+) \| `(\w+)` \| `(\w+)` \|$", READER.text, re.MULTILINE)
    expect("the guide's algorithms", [alg for alg, _, _ in rows], ["ES256", "RS256", "PS256", "EdDSA"])
    (READER.directory / "www").mkdir(exist_ok=True)
    with READER.serve():
        for row in rows:
            rotate(*row)


def rotate(alg: str, spec: str, algorithm: str) -> None:
    old, new = (node().create_key(KeySpec=spec, KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"] for _ in range(2))
    alias = f"alias/tokens-{alg}"
    node().create_alias(AliasName=alias, TargetKeyId=old)
    publish(old)
    old_tokens = sign_in_every_way(alias, alg, algorithm)
    expect_verdict("before the rotation", alg, old_tokens, is_valid=True)

    # From here on, the signer makes no difference, and each verification starts a process.
    old_tokens = dict([old_tokens.popitem()])
    publish(old, new)
    running_verifier = jwt.PyJWKClient(f"{READER.url}/jwks.json")
    expect("the ids in the set", {key.key_id for key in running_verifier.get_signing_keys()}, {old, new})
    node().update_alias(AliasName=alias, TargetKeyId=new)
    new_tokens = sign_in_every_way(alias, alg, algorithm)
    expect("the new signer", {jwt.get_unverified_header(token)["kid"] for token in new_tokens.values()}, {new})
    new_tokens = {SIGNERS[0]: new_tokens[SIGNERS[0]]}
    expect_verdict("the new key beside the old", alg, new_tokens, is_valid=True)
    node().disable_key(KeyId=old)
    expect_verdict("the old key, disabled but published", alg, old_tokens, is_valid=True)

    publish(new)
    expect_verdict("the new key alone", alg, new_tokens, is_valid=True)
    expect_verdict("the old key has left the set", alg, old_tokens, is_valid=False)
    expect("a cached set still has the old key", running_verifier.get_signing_key(old).key_id, old)


def javascript_converts_short_and_long_numbers() -> None:
    """In DER, one number of 512 has fewer than 32 bytes, so real signatures rarely show a wrong padding."""
    if not NODE_MODULES:
        return
    key = node().create_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"]
    numbers = (1, 2**247 - 1, 2**255 - 1, 2**256 - 1)
    pairs = [(r, s) for r in numbers for s in numbers]
    signatures = json.dumps([encode_dss_signature(r, s).hex() for r, s in pairs])
    (READER.directory / "convert.mjs").write_text(f"""
        import {{ convertEs256 }} from "./sign_token.mjs";
        for (const der of {signatures}) console.log(convertEs256(Buffer.from(der, "hex")).toString("hex"));
    """)
    _token, *converted = READER.run(f"node convert.mjs {key} ES256").splitlines()
    expect("r and s", converted, [f"{r:064x}{s:064x}" for r, s in pairs])


SECTIONS = [
    the_guide_shows_the_examples_and_runs,
    a_rotation_breaks_no_token,
    javascript_converts_short_and_long_numbers,
]
