"""Cases that real clients and recordings of AWS KMS have brought up, each with its whole kind."""

import hmac
import itertools
import json
import math
import os
import re
import uuid

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from errors import DETECTED, INVALID, arn_of
from harness import NODES, expect, expect_that, make_key, node, post, refused
from importing import UNENDING, pkcs8, waiting, wrapped
from usage import spki

OTHER_KINDS = [
    ("RSA_2048", "ENCRYPT_DECRYPT"), ("ECC_NIST_P256", "SIGN_VERIFY"), ("ECC_NIST_P256", "KEY_AGREEMENT"),
    ("HMAC_256", "GENERATE_VERIFY_MAC"), ("ML_DSA_44", "SIGN_VERIFY"), ("ML_KEM_512", "ENCAPSULATE_DECAPSULATE"),
]  # fmt: skip


def elements(der):
    """The tags and contents of consecutive DER elements."""
    while der:
        digits = der[1] - 0x80 if der[1] > 0x80 else 0
        length = int.from_bytes(der[2 : 2 + digits]) if digits else der[1]
        yield der[0], der[2 + digits :][:length]
        der = der[2 + digits + length :]


def element(tag, content):
    """An element with a needlessly long length, which only BER allows."""
    return bytes([tag, 0x84]) + len(content).to_bytes(4) + content


def indefinite(der):
    """Gives every constructed element an indefinite length."""
    return b"".join(
        bytes([tag, 0x80]) + indefinite(content) + b"\0\0" if tag & 0x20 else element(tag, content)
        for tag, content in elements(der)
    )


def in_ber(der, change_key=indefinite):
    """A PKCS #8 with indefinite lengths, and with the embedded key in two pieces."""
    version, algorithm, (_, key) = elements(next(elements(der))[1])
    key = change_key(key)
    pieces = element(0x24, element(4, key[:5]) + element(4, key[5:]))
    return b"\x30\x80" + element(*version) + indefinite(element(*algorithm)) + pieces + b"\0\0"


def rsa_forms(private):
    numbers = private.private_numbers()
    public, primes = numbers.public_numbers, (numbers.p, numbers.q)
    for (p, q), totient in itertools.product((primes, primes[::-1]), (math.lcm, lambda a, b: a * b)):
        d = pow(public.e, -1, totient(p - 1, q - 1))
        form = rsa.RSAPrivateNumbers(p, q, d, d % (p - 1), d % (q - 1), pow(q, -1, p), public)
        yield pkcs8(form.private_key(unsafe_skip_rsa_key_validation=True))


def ec_forms(private):
    """Without the public point, and with a compressed point."""
    point = private.public_key().public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
    scalar = element(2, b"\1") + element(4, private.private_numbers().private_value.to_bytes(32))
    for public in (b"", element(0xA1, element(3, b"\0" + point))):
        yield in_ber(pkcs8(private), lambda _: element(0x30, scalar + public))


def every_form_of_a_private_key_is_the_same_key():
    of_rsa, of_ec = rsa.generate_private_key(65537, 2048), ec.generate_private_key(ec.SECP256R1())
    for spec, usage, private, forms in (
        ("RSA_2048", "SIGN_VERIFY", of_rsa, rsa_forms(of_rsa)),
        ("RSA_2048", "ENCRYPT_DECRYPT", of_rsa, rsa_forms(of_rsa)),
        ("ECC_NIST_P256", "SIGN_VERIFY", of_ec, ec_forms(of_ec)),
        ("ECC_NIST_P256", "KEY_AGREEMENT", of_ec, ec_forms(of_ec)),
        ("ECC_NIST_EDWARDS25519", "SIGN_VERIFY", ed25519.Ed25519PrivateKey.generate(), []),
    ):
        arn = waiting(KeySpec=spec, KeyUsage=usage)
        for number, form in enumerate([pkcs8(private), in_ber(pkcs8(private)), *forms]):
            node().import_key_material(**wrapped(arn, form), **UNENDING)
            public = node().get_public_key(KeyId=arn)["PublicKey"]
            expect(f"{spec} {usage}, form {number}", public, spki(private.public_key()))
            node().delete_imported_key_material(KeyId=arn)


def hmac_material_has_up_to_1024_bits():
    for bits, length in ((224, 29), (256, 65), (384, 128), (512, 128)):
        arn, material = waiting(KeySpec=f"HMAC_{bits}", KeyUsage="GENERATE_VERIFY_MAC"), os.urandom(length)
        node().import_key_material(**wrapped(arn, material, "RSAES_OAEP_SHA_256"), **UNENDING)
        mac = node().generate_mac(KeyId=arn, Message=b"m", MacAlgorithm=f"HMAC_SHA_{bits}")["Mac"]
        expect(f"HMAC_{bits}", mac, hmac.digest(material, b"m", f"sha{bits}"))


def the_state_comes_before_the_kind():
    for spec, usage in OTHER_KINDS:
        arn = make_key(KeySpec=spec, KeyUsage=usage)["Arn"]
        expect(f"{spec} rotates", node().get_key_rotation_status(KeyId=arn)["KeyRotationEnabled"], False)
        node().disable_key(KeyId=arn)
        for call in ("rotate_key_on_demand", "enable_key_rotation", "disable_key_rotation", "get_public_key"):
            refused(f"{call} {spec}", getattr(node(), call), "DisabledException", f"{arn} is disabled.", KeyId=arn)


def a_multi_region_key_has_an_mrk_id_everywhere():
    key = make_key(MultiRegion=True)
    name, arn = key["KeyId"], key["Arn"]
    expect_that("its id", re.fullmatch("mrk-[0-9a-f]{32}", name) and arn == arn_of(f"key/{name}"), arn)
    blob = node().encrypt(KeyId=name, Plaintext=b"x")["CiphertextBlob"]
    expect("in Decrypt", node().decrypt(CiphertextBlob=blob)["KeyId"], arn)
    expect_that("in ListKeys", {"KeyId": name, "KeyArn": arn} in node().list_keys(Limit=1000)["Keys"])
    node().create_alias(AliasName=f"alias/{name}", TargetKeyId=arn)
    expect("in ListAliases", node().list_aliases(KeyId=name)["Aliases"][0]["TargetKeyId"], name)
    # The other spelling of an id names no key.
    for other in (str(uuid.UUID(name[4:])), "mrk-" + uuid.UUID(make_key()["KeyId"]).hex):
        refused(other, node().describe_key, "NotFoundException", f"Key '{arn_of(f'key/{other}')}' does not exist", KeyId=other)


def a_required_member_may_be_empty_but_not_absent():
    key = make_key(Description="stays")["KeyId"]
    for operation, body, field in (
        ("TagResource", {}, "tags"),
        ("TagResource", {"Tags": [{"TagKey": "a"}]}, "tags.member.tagValue"),
        ("CreateKey", {"Tags": [{"TagKey": "a"}]}, "tags.member.tagValue"),
        ("UntagResource", {"TagKeys": None}, "tagKeys"),
        ("UpdateKeyDescription", {}, "description"),
    ):
        error = post(json.dumps({"KeyId": key, **body}), f"TrentService.{operation}").json()
        message = f"{DETECTED}Value null at '{field}' failed to satisfy constraint: Member must not be null"
        expect(operation, error, {"__type": INVALID, "message": message})
    node().tag_resource(KeyId=key, Tags=[])
    node().untag_resource(KeyId=key, TagKeys=[])
    # The list above is complete: no other required member of the service model can be empty.
    model, may_be_empty = NODES[0].meta.service_model, set()
    for shape in filter(None, (model.operation_model(name).input_shape for name in model.operation_names)):
        may_be_empty |= {name for name in shape.required_members if not shape.members[name].metadata.keys() & {"enum"} and not shape.members[name].metadata.get("min")}
    expect("members", may_be_empty, {"Tags", "TagKeys", "Description", "Operations"})


def grants_policies_and_contexts():
    key = make_key()["Arn"]
    only = {"KeyId": key, "GranteePrincipal": "somebody", "Operations": ["CreateGrant", "CreateGrant"]}
    refused("CreateGrant alone", node().create_grant, INVALID, lambda text: "only operation" in text, **only)
    statement = {"Effect": "Allow", "Principal": {"Service": "logs.amazonaws.com"}, "Action": "kms:*", "Resource": "*"}
    policy = json.dumps({"Statement": [statement]})
    for call, more in ((node().create_key, {}), (node().put_key_policy, {"KeyId": key})):
        refused("service", call, "MalformedPolicyDocumentException", lambda text: "Service principal is not supported, because" in text, Policy=policy, **more)
    empty = {"name": ""}
    node().create_grant(**only | {"Operations": ["CreateGrant", "Encrypt"]}, Constraints={"EncryptionContextSubset": empty})
    blob = node().encrypt(KeyId=key, Plaintext=b"x", EncryptionContext=empty)["CiphertextBlob"]
    moved = node().re_encrypt(CiphertextBlob=blob, SourceEncryptionContext=empty, DestinationKeyId=key, DestinationEncryptionContext=empty)
    blob = moved["CiphertextBlob"]
    expect("an empty value", node().decrypt(CiphertextBlob=blob, EncryptionContext=empty)["Plaintext"], b"x")
    refused("an empty value counts", node().decrypt, "InvalidCiphertextException", "", CiphertextBlob=blob)


SECTIONS = [
    every_form_of_a_private_key_is_the_same_key,
    hmac_material_has_up_to_1024_bits,
    the_state_comes_before_the_kind,
    a_multi_region_key_has_an_mrk_id_everywhere,
    a_required_member_may_be_empty_but_not_absent,
    grants_policies_and_contexts,
]
