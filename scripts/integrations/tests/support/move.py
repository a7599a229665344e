"""Moves transit keys out of a real OpenBao or Vault, stops that server, and uses the old data through the agent."""

import os
from base64 import b64decode
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import ok, refused, run
from integrations.harness.transit import start_transit_agent, start_transit_server
from integrations.tests.support.transit_requests import OTHER, TEXT, damage

from lib.harness.client import encode

VERSIONS = [1, 2, 3]
CIPHERS = ("aes256-gcm96", "aes128-gcm96", "chacha20-poly1305")
# Around a block of AES, around the limit of Conclave's Encrypt, and near the limit for old ciphertexts.
SIZES = (0, 1, 16, 17, 4096, 4097, 42_000)
# The options of each signature. `{}` is Vault's default: SHA-256 for every curve.
SIGNATURES = {
    "ecdsa-p256": [{}, {"marshaling_algorithm": "jws"}],
    "ecdsa-p384": [{}, {"hash_algorithm": "sha2-384"}],
    "ecdsa-p521": [{}, {"hash_algorithm": "sha2-512"}],
    "ed25519": [{}],
    "rsa-2048": [{"salt_length": "hash"}, {"signature_algorithm": "pkcs1v15"}],
}


def check_move(program):
    cluster = Cluster()
    server, source = start_transit_server(program)
    os.environ.update(source.variables())
    agent = start_transit_agent(cluster.create_principal("app", "key-user"), 8101)

    ciphertexts = {"orders": encrypt(source, "orders", [(VERSIONS[size % 3], size, {}) for size in range(1000)])}
    with Guide("docs/integrations/move-from-vault.md") as guide:
        guide.replace("vault ", f"{program} ")
        guide.follow()
    assert conclave("key import-transit orders")["proven_versions"] == VERSIONS
    ciphertexts |= move_ciphers(source)
    check_signing_keys(source, agent)
    check_other_types(source, agent)
    check_limits(source, agent)
    check_refusals(source, agent)
    assert not [name for name in source.read("keys?list=true")["keys"] if name.startswith("conclave-import")]
    assert_no_clear_material(source)

    server.stop()
    cluster.restart(cluster.leader())
    for name, items in ciphertexts.items():
        check_ciphertexts(agent, name, items)
    run("conclave key disable alias/transit/orders")
    response = agent.send("POST", "transit/decrypt/orders", ciphertexts["orders"][1][1])
    assert response.status == 400 and b"disabled" in response.body, response.body
    ok("a disabled key decrypts no old ciphertext")


def create(source, name, **settings):
    source.write(f"keys/{name}", **settings)
    for _ in VERSIONS[1:]:
        source.write(f"keys/{name}/rotate")


def move(name, flags=""):
    report = conclave(f"key import-transit {name} --make-exportable {flags}")
    assert report["imported_versions"] == report["proven_versions"] == VERSIONS, report


def encrypt(source, name, cases, **settings):
    """Creates a key. For each version, size and further fields, returns the plaintext and the request to decrypt."""
    create(source, name, **settings)
    items = []
    for version, size, fields in cases:
        plaintext = encode(os.urandom(size))
        ciphertext = source.write(f"encrypt/{name}", plaintext=plaintext, key_version=version, **fields)["ciphertext"]
        assert ciphertext.startswith(f"vault:v{version}:")
        items.append((plaintext, fields | {"ciphertext": ciphertext}))
    return items


def move_ciphers(source):
    ciphertexts = {}
    for cipher in CIPHERS:
        for name, always in ((cipher, []), (f"derived-{cipher}", ["context"])):
            cases = [
                (version, size, {field: encode(os.urandom(20)) for field in fields})
                for version in VERSIONS
                for size in SIZES
                for fields in (always, [*always, "associated_data"])
            ]
            ciphertexts[name] = encrypt(source, name, cases, type=cipher, derived=bool(always))
            move(name)
    return ciphertexts


def check_ciphertexts(agent, name, items):
    def batch(verb, requests, field):
        return [result[field] for result in agent.write(f"{verb}/{name}", batch_input=requests)["batch_results"]]

    plaintexts, old = map(list, zip(*items, strict=True))
    assert batch("decrypt", old, "plaintext") == plaintexts
    rewrapped = batch("rewrap", old, "ciphertext")
    assert all(text.startswith("vault:v4:") for text in rewrapped)
    new = [request | {"ciphertext": text} for request, text in zip(old, rewrapped, strict=True)]
    assert batch("decrypt", new, "plaintext") == plaintexts

    for request in (old[3], new[3]):
        wrong = [{"context": OTHER}, {"associated_data": OTHER}, {"ciphertext": damage(request["ciphertext"])}]
        wrong.append({"ciphertext": f"vault:v2:{request['ciphertext'].rpartition(':')[2]}"})
        wrong += [{field: ""} for field in request]
        for change in wrong:
            assert agent.send("POST", f"transit/decrypt/{name}", request | change).status == 400, (name, change)
    if len(new[2]) == 1:
        Path("native.enc").write_bytes(b64decode(rewrapped[2].rpartition(":")[2]))
        run(f"conclave decrypt --in native.enc --out {name}.clear")
        assert encode(Path(f"{name}.clear").read_bytes()) == plaintexts[2]
    ok(f"{name}: {len(items)} ciphertexts of three versions decrypt and rewrap, and changed requests are refused")


def check_signing_keys(source, agent):
    for kind, variants in SIGNATURES.items():
        create(source, kind, type=kind)
        move(kind, "--rsa-usage sign" if kind.startswith("rsa") else "")
        for version in VERSIONS:
            for options in variants:
                assert_verifies(source, agent, kind, version, options)
            assert_verifies(agent, source, kind, version, variants[-1])
        ok(f"{kind}: each server verifies the other server's signatures of three versions")


def assert_verifies(signer, verifier, name, version, options):
    signature = signer.write(f"sign/{name}", input=TEXT, key_version=version, **options)["signature"]
    for text in (TEXT, OTHER):
        answer = verifier.write(f"verify/{name}", input=text, signature=signature, **options)
        assert answer["valid"] == (text == TEXT), (name, version, options, answer)


def check_other_types(source, agent):
    create(source, "mac", type="hmac", key_size=32)
    move("mac")
    for version in VERSIONS:
        mac = source.write("hmac/mac", input=TEXT, key_version=version)["hmac"]
        assert agent.write("hmac/mac", input=TEXT, key_version=version)["hmac"] == mac
        assert agent.write("verify/mac", input=TEXT, hmac=mac)["valid"]
    ok("HMACs of three versions are equal")

    for name, kind, fields, flags in (
        ("oaep", "rsa-2048", {}, "--rsa-usage encrypt"),
        ("ignored.context", "aes256-gcm96", {"context": TEXT}, "--ignore-context"),
    ):
        items = encrypt(source, name, [(version, 32, fields) for version in VERSIONS], type=kind)
        move(name, flags)
        for plaintext, request in items:
            assert agent.write(f"decrypt/{name}", **request)["plaintext"] == plaintext
        ok(f"{kind} with {flags}: the old ciphertexts decrypt")


def check_limits(source, agent):
    signature = source.write("sign/rsa-2048", input=TEXT)["signature"]
    response = agent.send("POST", "transit/verify/rsa-2048", {"input": TEXT, "signature": signature})
    assert response.status == 400 and b"salt" in response.body, response.body
    ciphertext = source.write("encrypt/orders", plaintext=encode(bytes(44_000)))["ciphertext"]
    response = agent.send("POST", "transit/decrypt/orders", {"ciphertext": ciphertext})
    assert response.status == 400 and b"57344" in response.body.replace(b",", b""), response.body
    ok("a PSS signature with the default salt and a very large ciphertext get errors that name the limit")


def check_refusals(source, agent):
    before = conclave("key list")["keys"]
    source.write("keys/convergent", derived=True, convergent_encryption=True)
    source.write("keys/private")
    refused("conclave key import-transit convergent --make-exportable", "convergent encryption")
    refused("conclave key import-transit private", "--make-exportable")
    refused("conclave key import-transit private --make-exportable --to-name orders", "alias/transit/orders")
    refused("conclave key import-transit private --make-exportable", "permission denied", {"VAULT_TOKEN": "wrong"})
    refused("conclave key import-transit misspelt", "misspelt")
    assert not any(source.read(f"keys/{name}")["exportable"] for name in ("convergent", "private"))
    assert conclave("key list")["keys"] == before
    assert agent.send("GET", "transit/export/encryption-key/orders").status == 403
    ok("a refused move changes neither server, and a moved key cannot be exported")


def assert_no_clear_material(source):
    texts = source.read("export/encryption-key/orders")["keys"].values()
    forms = [form for text in texts for form in (text.encode(), b64decode(text), b64decode(text).hex().encode())]
    audit_log = run("conclave audit list --limit 10000 --output json").encode()
    logs = b"".join(file.read_bytes() for file in [*Path().glob("*.log"), *Path().glob("demo/n*/log")])
    assert not any(form in audit_log + logs for form in forms)
    ok("neither the audit log nor a log file has the key material")
