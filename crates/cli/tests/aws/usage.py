"""Cryptographic operations, checked in both directions against independent libraries, and across nodes."""

import hashlib
import os

from Crypto.Hash import SHA512
from Crypto.PublicKey import ECC
from Crypto.Signature import eddsa
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mldsa, mlkem, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_der_private_key,
    load_der_public_key,
)

from harness import NODES, expect, expect_that, expect_fields, node, verifies
from keys import KINDS, RSA, has_old_name, created

CONTEXT = {"purpose": "test", "naïve": "ключ"}
HASHES = {"256": hashes.SHA256(), "384": hashes.SHA384(), "512": hashes.SHA512()}
CURVES = {
    "ECC_NIST_P256": ec.SECP256R1(),
    "ECC_NIST_P384": ec.SECP384R1(),
    "ECC_NIST_P521": ec.SECP521R1(),
    "ECC_SECG_P256K1": ec.SECP256K1(),
}
ML_DSA = {
    "ML_DSA_44": mldsa.MLDSA44PublicKey,
    "ML_DSA_65": mldsa.MLDSA65PublicKey,
    "ML_DSA_87": mldsa.MLDSA87PublicKey,
}
# The library lacks ML-KEM-512, so this parameter set gets only a round trip within Conclave.
ML_KEM = {"ML_KEM_768": mlkem.MLKEM768PublicKey, "ML_KEM_1024": mlkem.MLKEM1024PublicKey}
SYMMETRIC = ("SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT")

public_keys = {}


def of_usage(usage):
    return [(spec, created[spec, usage]) for spec, of in KINDS if of == usage]


def spki(key):
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def public_keys_are_standard():
    for (spec, usage), arn in created.items():
        if spec.startswith(("SYMMETRIC", "HMAC")):
            continue
        what = f"GetPublicKey {spec} {usage}"
        listed, algorithms = KINDS[spec, usage]
        response = node().get_public_key(KeyId=arn)
        wanted = {"KeyId", "PublicKey", "KeySpec", "KeyUsage", listed}
        if has_old_name(spec):
            wanted.add("CustomerMasterKeySpec")
        expect_fields(what, response, wanted)
        actual = (response["KeyId"], response["KeySpec"], response["KeyUsage"], sorted(response[listed]))
        expect(what, actual, (arn, spec, usage, algorithms))
        if spec == "ML_KEM_512":
            expect("its length", len(response["PublicKey"]), 800 + 22)
            continue
        key = load_der_public_key(response["PublicKey"])
        public_keys[arn] = key
        kind = {"RSA": rsa.RSAPublicKey, "ECC": ec.EllipticCurvePublicKey}.get(spec[:3])
        if spec == "ECC_NIST_EDWARDS25519":
            kind = ed25519.Ed25519PublicKey
        kind = ML_DSA.get(spec) or ML_KEM.get(spec) or kind
        expect_that(f"{what}: kind", isinstance(key, kind), key)
        if spec in RSA:
            size = (key.key_size, key.public_numbers().e)
            expect(f"{what}: size", size, (int(spec[4:]), 65537))
        if spec in CURVES:
            expect(f"{what}: curve", key.curve.name, CURVES[spec].name)
        expect(f"{what}: encoding", spki(key), response["PublicKey"])


def symmetric_encryption():
    arn = created[SYMMETRIC]
    material = node().describe_key(KeyId=arn)["KeyMetadata"]["CurrentKeyMaterialId"]
    for plaintext in (b"\0", b"a few bytes", os.urandom(4096)):
        what = f"Encrypt {len(plaintext)} bytes"
        response = NODES[0].encrypt(KeyId=arn, Plaintext=plaintext, EncryptionContext=CONTEXT)
        expect_fields(what, response, {"CiphertextBlob", "KeyId", "EncryptionAlgorithm"})
        expect(what, (response["KeyId"], response["EncryptionAlgorithm"]), (arn, "SYMMETRIC_DEFAULT"))
        blob = response["CiphertextBlob"]
        expect_that(f"{what}: nothing shows", len(plaintext) < 8 or plaintext not in blob)
        for named in ({}, {"KeyId": arn}, {"EncryptionAlgorithm": "SYMMETRIC_DEFAULT"}):
            opened = NODES[1].decrypt(CiphertextBlob=blob, EncryptionContext=CONTEXT, **named)
            wanted = {"KeyId", "Plaintext", "EncryptionAlgorithm", "KeyMaterialId"}
            expect_fields("Decrypt", opened, wanted)
            actual = (opened["Plaintext"], opened["KeyId"], opened["KeyMaterialId"])
            expect("Decrypt", actual, (plaintext, arn, material))


def re_encryption_changes_key_and_context():
    source, destination = created[SYMMETRIC], node().create_key()["KeyMetadata"]["Arn"]
    blob = NODES[0].encrypt(KeyId=source, Plaintext=b"moved", EncryptionContext=CONTEXT)
    response = NODES[1].re_encrypt(
        CiphertextBlob=blob["CiphertextBlob"],
        SourceEncryptionContext=CONTEXT,
        DestinationKeyId=destination,
        DestinationEncryptionContext={"now": "here"},
    )
    wanted = {
        "CiphertextBlob", "SourceKeyId", "KeyId", "SourceEncryptionAlgorithm",
        "DestinationEncryptionAlgorithm", "SourceKeyMaterialId", "DestinationKeyMaterialId",
    }  # fmt: skip
    expect_fields("ReEncrypt", response, wanted)
    expect("ReEncrypt", (response["SourceKeyId"], response["KeyId"]), (source, destination))
    moved = response["CiphertextBlob"]
    opened = NODES[2].decrypt(CiphertextBlob=moved, EncryptionContext={"now": "here"})
    expect("Decrypt after it", (opened["Plaintext"], opened["KeyId"]), (b"moved", destination))
    # Re-encrypt to an RSA key, and re-encrypt an external RSA ciphertext to a symmetric key.
    pair = created["RSA_2048", "ENCRYPT_DECRYPT"]
    response = NODES[2].re_encrypt(
        CiphertextBlob=moved,
        SourceEncryptionContext={"now": "here"},
        DestinationKeyId=pair,
        DestinationEncryptionAlgorithm="RSAES_OAEP_SHA_256",
    )
    wanted -= {"DestinationKeyMaterialId"}
    expect_fields("ReEncrypt to RSA", response, wanted)
    response = NODES[0].re_encrypt(
        CiphertextBlob=oaep(public_keys[pair], hashes.SHA1(), b"from outside"),
        SourceKeyId=pair,
        SourceEncryptionAlgorithm="RSAES_OAEP_SHA_1",
        DestinationKeyId=source,
    )
    opened = NODES[1].decrypt(CiphertextBlob=response["CiphertextBlob"])
    expect("Decrypt after ReEncrypt from RSA", opened["Plaintext"], b"from outside")


def oaep(key, algorithm, plaintext):
    scheme = padding.OAEP(mgf=padding.MGF1(algorithm), algorithm=algorithm, label=None)
    return key.encrypt(plaintext, scheme)


def rsa_encryption_inside_and_outside():
    for spec in RSA:
        arn = created[spec, "ENCRYPT_DECRYPT"]
        for name, algorithm in (("1", hashes.SHA1()), ("256", hashes.SHA256())):
            name = f"RSAES_OAEP_SHA_{name}"
            most = int(spec[4:]) // 8 - 2 * algorithm.digest_size - 2
            plaintext = os.urandom(most)
            outside = oaep(public_keys[arn], algorithm, plaintext)
            inside = node().encrypt(KeyId=arn, Plaintext=plaintext, EncryptionAlgorithm=name)
            expect(f"Encrypt {spec}", (inside["KeyId"], inside["EncryptionAlgorithm"]), (arn, name))
            for blob in (outside, inside["CiphertextBlob"]):
                opened = node().decrypt(KeyId=arn, CiphertextBlob=blob, EncryptionAlgorithm=name)
                wanted = {"KeyId", "Plaintext", "EncryptionAlgorithm"}
                expect_fields(f"Decrypt {spec} {name}", opened, wanted)
                expect(f"Decrypt {spec} {name}", opened["Plaintext"], plaintext)


def data_keys_are_wrapped():
    arn = created[SYMMETRIC]
    lengths = [({"KeySpec": "AES_256"}, 32), ({"KeySpec": "AES_128"}, 16)]
    lengths += [({"NumberOfBytes": bytes_}, bytes_) for bytes_ in (1, 24, 1024)]
    for given, length in lengths:
        arguments = {"KeyId": arn, "EncryptionContext": CONTEXT, **given}
        response = node().generate_data_key(**arguments)
        wanted = {"CiphertextBlob", "KeyId", "KeyMaterialId"}
        expect_fields(f"GenerateDataKey {given}", response, wanted | {"Plaintext"})
        expect(f"GenerateDataKey {given}", len(response["Plaintext"]), length)
        opened = node().decrypt(CiphertextBlob=response["CiphertextBlob"], EncryptionContext=CONTEXT)
        expect("its Decrypt", opened["Plaintext"], response["Plaintext"])
        response = node().generate_data_key_without_plaintext(**arguments)
        expect_fields(f"GenerateDataKeyWithoutPlaintext {given}", response, wanted)
        opened = node().decrypt(CiphertextBlob=response["CiphertextBlob"], EncryptionContext=CONTEXT)
        expect("its Decrypt", len(opened["Plaintext"]), length)


def data_key_pairs_are_wrapped():
    arn = created[SYMMETRIC]
    specs = [*RSA, *CURVES, "ECC_NIST_EDWARDS25519", "ML_KEM_512", *ML_KEM, *ML_DSA]
    for spec in specs:
        what = f"GenerateDataKeyPair {spec}"
        arguments = {"KeyId": arn, "KeyPairSpec": spec, "EncryptionContext": CONTEXT}
        wanted = {"PrivateKeyCiphertextBlob", "PublicKey", "KeyId", "KeyPairSpec", "KeyMaterialId"}
        response = node().generate_data_key_pair(**arguments)
        expect_fields(what, response, wanted | {"PrivateKeyPlaintext"})
        expect(what, (response["KeyId"], response["KeyPairSpec"]), (arn, spec))
        private = response["PrivateKeyPlaintext"]
        blob = response["PrivateKeyCiphertextBlob"]
        opened = node().decrypt(CiphertextBlob=blob, EncryptionContext=CONTEXT)
        expect(f"{what}: Decrypt", opened["Plaintext"], private)
        one_pair(spec, private, response["PublicKey"])
        if spec in RSA[1:]:
            continue  # Large primes take seconds to find.
        answer2 = node().generate_data_key_pair_without_plaintext(**arguments)
        expect_fields(f"{what}WithoutPlaintext", answer2, wanted)
        blob = answer2["PrivateKeyCiphertextBlob"]
        private2 = node().decrypt(CiphertextBlob=blob, EncryptionContext=CONTEXT)["Plaintext"]
        expect_that(f"{what}: another each time", private2 != private)
        one_pair(spec, private2, answer2["PublicKey"])


def one_pair(spec, private, public):
    if spec != "ML_KEM_512":
        key = load_der_private_key(private, password=None)
        expect(f"{spec}: one pair", spki(key.public_key()), public)


def randomness_has_its_length():
    for length in (1, 32, 1024):
        response = node().generate_random(NumberOfBytes=length)
        expect_fields("GenerateRandom", response, {"Plaintext"})
        expect("GenerateRandom", len(response["Plaintext"]), length)


def verifier(spec, arn, algorithm):
    """Independent verification functions, for a message and for a digest."""
    key = public_keys[arn]
    bits = algorithm.rsplit("_", 1)[1]
    if spec in RSA:
        mgf = padding.MGF1(HASHES[bits])
        pss = padding.PSS(mgf=mgf, salt_length=padding.PSS.DIGEST_LENGTH)
        scheme = pss if "PSS" in algorithm else padding.PKCS1v15()
        return (
            lambda signature, message: key.verify(signature, message, scheme, HASHES[bits]),
            lambda signature, d: key.verify(signature, d, scheme, Prehashed(HASHES[bits])),
        )
    if spec in CURVES:
        return (
            lambda signature, message: key.verify(signature, message, ec.ECDSA(HASHES[bits])),
            lambda signature, d: key.verify(signature, d, ec.ECDSA(Prehashed(HASHES[bits]))),
        )
    return key.verify, None


def signed(arn, algorithm, message, message_type):
    """Signed on one node and verified on another."""
    arguments = {"KeyId": arn, "SigningAlgorithm": algorithm, "Message": message}
    if message_type != "RAW":
        arguments["MessageType"] = message_type
    what = f"Sign {algorithm} {message_type}"
    response = expect_fields(what, node().sign(**arguments), {"KeyId", "Signature", "SigningAlgorithm"})
    expect(what, (response["KeyId"], response["SigningAlgorithm"]), (arn, algorithm))
    actual = node().verify(**arguments, Signature=response["Signature"])
    expect_fields(f"Verify {algorithm}", actual, {"KeyId", "SignatureValid", "SigningAlgorithm"})
    wanted = (arn, True, algorithm)
    expect("Verify", (actual["KeyId"], actual["SignatureValid"], actual["SigningAlgorithm"]), wanted)
    return response["Signature"]


def signatures_hold_outside():
    for spec, arn in of_usage("SIGN_VERIFY"):
        _, algorithms = KINDS[spec, "SIGN_VERIFY"]
        for algorithm in algorithms:
            what = f"{spec} {algorithm}"
            if algorithm == "ED25519_PH_SHA_512":
                ed25519_of_a_digest_holds(arn)
                continue
            for message in (b"m", os.urandom(4096)):
                of_message, of_digest = verifier(spec, arn, algorithm)
                signature = signed(arn, algorithm, message, "RAW")
                verifies(what, of_message, signature, message)
                if of_digest:
                    digest = hashlib.new(f"sha{algorithm.rsplit('_', 1)[1]}", message).digest()
                    signature = signed(arn, algorithm, digest, "DIGEST")
                    verifies(f"{what}, digest", of_digest, signature, digest)
                    verifies(f"{what}, its message", of_message, signature, message)
        if spec in ML_DSA:
            key, message = public_keys[arn], b"message of mu"
            # FIPS 204: the message's representative, over the hash of the public key; no context.
            of_key = hashlib.shake_256(key.public_bytes_raw()).digest(64)
            mu = hashlib.shake_256(of_key + b"\0\0" + message).digest(64)
            signature = signed(arn, "ML_DSA_SHAKE_256", mu, "EXTERNAL_MU")
            verifies(f"{spec}, mu", key.verify, signature, message)
            verifies(f"{spec}, mu as such", key.verify_mu, signature, mu)


def ed25519_of_a_digest_holds(arn):
    message = b"hashed before"
    digest = hashlib.sha512(message).digest()
    key = ECC.import_key(spki(public_keys[arn]))
    for message_type, sent in [("RAW", message), ("PRE_HASH", digest), ("DIGEST", digest)]:
        signature = signed(arn, "ED25519_PH_SHA_512", sent, message_type)
        verifies(f"Ed25519ph, {message_type}", eddsa.new(key, "rfc8032").verify, SHA512.new(message), signature)


def macs_hold_on_other_nodes():
    """Checks only across nodes, because an external check would need an imported key."""
    for spec, arn in of_usage("GENERATE_VERIFY_MAC"):
        bits = spec[5:]
        arguments = {"KeyId": arn, "MacAlgorithm": f"HMAC_SHA_{bits}", "Message": os.urandom(99)}
        response = NODES[0].generate_mac(**arguments)
        expect_fields(f"GenerateMac {spec}", response, {"Mac", "MacAlgorithm", "KeyId"})
        actual = (len(response["Mac"]) * 8, response["MacAlgorithm"], response["KeyId"])
        expect(f"GenerateMac {spec}", actual, (int(bits), f"HMAC_SHA_{bits}", arn))
        actual = NODES[1].verify_mac(**arguments, Mac=response["Mac"])
        expect_fields(f"VerifyMac {spec}", actual, {"KeyId", "MacValid", "MacAlgorithm"})
        expect(f"VerifyMac {spec}", (actual["KeyId"], actual["MacValid"]), (arn, True))


def secrets_are_agreed_on_with_the_outside():
    for spec, arn in of_usage("KEY_AGREEMENT"):
        private = ec.generate_private_key(CURVES[spec])
        response = node().derive_shared_secret(
            KeyId=arn, KeyAgreementAlgorithm="ECDH", PublicKey=spki(private.public_key())
        )
        wanted = {"KeyId", "SharedSecret", "KeyAgreementAlgorithm", "KeyOrigin"}
        expect_fields(f"DeriveSharedSecret {spec}", response, wanted)
        actual = (response["KeyId"], response["KeyAgreementAlgorithm"], response["KeyOrigin"])
        expect(f"DeriveSharedSecret {spec}", actual, (arn, "ECDH", "AWS_KMS"))
        outside = private.exchange(ec.ECDH(), public_keys[arn])
        expect(f"{spec}: both ends", response["SharedSecret"], outside)
        # And with another key of the service.
        other = node().create_key(KeySpec=spec, KeyUsage="KEY_AGREEMENT")["KeyMetadata"]["Arn"]
        ends = [
            node().derive_shared_secret(
                KeyId=mine,
                KeyAgreementAlgorithm="ECDH",
                PublicKey=node().get_public_key(KeyId=theirs)["PublicKey"],
            )["SharedSecret"]
            for mine, theirs in ((arn, other), (other, arn))
        ]
        expect(f"{spec}: both ends inside", ends[0], ends[1])


def secrets_are_encapsulated():
    for spec, arn in of_usage("ENCAPSULATE_DECAPSULATE"):
        arguments = {"KeyId": arn, "EncapsulationAlgorithm": "ML_KEM"}
        response = NODES[0].encapsulate(**arguments)
        wanted = {"KeyId", "SharedSecret", "EncapsulationAlgorithm"}
        expect_fields(f"Encapsulate {spec}", response, wanted | {"SharedSecretCiphertextBlob"})
        ends = [(response["SharedSecret"], response["SharedSecretCiphertextBlob"])]
        if spec in ML_KEM:
            ends.append(public_keys[arn].encapsulate())
        for shared, blob in ends:
            response = NODES[1].decapsulate(SharedSecretCiphertextBlob=blob, **arguments)
            expect_fields(f"Decapsulate {spec}", response, wanted)
            actual = (response["KeyId"], response["EncapsulationAlgorithm"], response["SharedSecret"])
            expect(f"Decapsulate {spec}", actual, (arn, "ML_KEM", shared))
            expect("its length", len(shared), 32)


SECTIONS = [
    public_keys_are_standard,
    symmetric_encryption,
    re_encryption_changes_key_and_context,
    rsa_encryption_inside_and_outside,
    data_keys_are_wrapped,
    data_key_pairs_are_wrapped,
    randomness_has_its_length,
    signatures_hold_outside,
    macs_hold_on_other_nodes,
    secrets_are_agreed_on_with_the_outside,
    secrets_are_encapsulated,
]
