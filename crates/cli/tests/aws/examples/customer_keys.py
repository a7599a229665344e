"""docs/guides/customer-keys.md: its examples, and what each kind of cache means for DisableKey."""

import contextlib
import functools
import importlib
import logging
import os
import sys
import time
from collections.abc import Callable, Iterator
from types import ModuleType
from unittest import mock

import aws_encryption_sdk
import tink
from aws_encryption_sdk.key_providers.kms import KMSMasterKey
from harness import expect, expect_that, make_key, new_id, node
from tink import aead, proto_keyset_format
from tink.integration import awskms
from tools.ways import AGENT

from examples.reader import NODE_MODULES, Reader

# The SDK logs every exception, and some exceptions are expected here.
logging.getLogger("aws_encryption_sdk").addHandler(logging.NullHandler())

READER = Reader("customer-keys.md")
SDK = aws_encryption_sdk.EncryptionSDKClient()
CONTEXT = {"column": "email", "row": "1"}
EMAIL = b"ada@example.com"
SHORT_MAX_AGE_SECONDS = 2
# The hierarchical keyring refuses a shorter time.
SHORT_TTL_SECONDS = 11
LONG_CACHE_SECONDS = 300

Read = Callable[[], bytes]


@contextlib.contextmanager
def load(name: str, **variables: str) -> Iterator[ModuleType]:
    """Imports an example with the reader's environment."""
    path = [str(READER.directory), *sys.path]
    with mock.patch.dict(os.environ, AGENT.env | variables), mock.patch.object(sys, "path", path):
        yield importlib.import_module(name)


def add_customer() -> tuple[str, str]:
    """A new customer, and the ARN of their key."""
    customer, arn = new_id(), make_key()["Arn"]
    node().create_alias(AliasName=f"alias/customer-{customer}", TargetKeyId=arn)
    return customer, arn


def write_field(**materials: object) -> Read:
    """Encrypts a field and decrypts it once, which fills any cache. Returns a function that decrypts it again."""
    field, _ = SDK.encrypt(source=EMAIL, encryption_context=CONTEXT, **materials)
    expect("the field decrypts", SDK.decrypt(source=field, **materials)[0], EMAIL)
    return lambda: SDK.decrypt(source=field, **materials)[0]


def expect_error(what: str, read: Callable[[], object], cause: str) -> None:
    try:
        outcome = f"no error: {read()!r}"
    except Exception as error:  # noqa: BLE001 (each library has its own classes)
        outcome = repr(error)
    expect_that(what, cause in outcome, outcome)


def wait_for_expiry(seconds: int) -> None:
    """The time itself is the condition. The keyring rounds it to whole seconds."""
    time.sleep(seconds + 1)


def the_guide_shows_the_examples_and_runs() -> None:
    READER.expect_files("field")
    READER.follow()


def a_field_opens_only_for_its_customer_and_row() -> None:
    (customer, _), (other, _) = add_customer(), add_customer()
    with load("encrypt_field") as example:
        keyring, other_keyring = example.make_keyring(customer), example.make_keyring(other)
    field, _ = SDK.encrypt(source=EMAIL, keyring=keyring, encryption_context=CONTEXT)
    expect_that("about 550 bytes longer", 500 <= len(field) - len(EMAIL) <= 600, len(field))
    decrypt = functools.partial(SDK.decrypt, source=field)
    expect_error("another customer", lambda: decrypt(keyring=other_keyring), "Unable to decrypt")
    expect_error("another row", lambda: decrypt(keyring=keyring, encryption_context={"row": "2"}), "does not match")


def python_and_javascript_read_each_other() -> None:
    if not NODE_MODULES:
        return
    customer, _ = add_customer()
    with load("encrypt_field") as example:
        keyring = example.make_keyring(customer)
    field, _ = SDK.encrypt(source=EMAIL, keyring=keyring, encryption_context=CONTEXT)
    (READER.directory / "exchange.mjs").write_text(f"""
        import {{ buildClient }} from "@aws-crypto/client-node";
        import {{ decrypt, makeKeyring }} from "./encrypt_field.mjs";
        const keyring = await makeKeyring("{customer}");
        const plaintext = await decrypt(keyring, Buffer.from("{field.hex()}", "hex"), {{ row: process.argv[2] }});
        console.log((await buildClient().encrypt(keyring, plaintext)).result.toString("hex"));
    """)
    returned = bytes.fromhex(READER.run("node exchange.mjs 1").split()[-1])
    expect("there and back", SDK.decrypt(source=returned, keyring=keyring)[0], EMAIL)
    expect_error("another row", lambda: READER.run("node exchange.mjs 2"), "the field belongs to another row")


def without_a_cache_disabling_locks_one_customer_at_once() -> None:
    (customer, arn), (other, _) = add_customer(), add_customer()
    with load("encrypt_field") as example:
        read, read_other = (write_field(keyring=example.make_keyring(name)) for name in (customer, other))
    with load("encrypt_field_tink") as example:
        cipher = example.make_cipher(customer)
    field = cipher.encrypt(EMAIL, b"email/1")
    expect("Tink's envelope", cipher.decrypt(field, b"email/1"), EMAIL)
    node().disable_key(KeyId=arn)
    expect_error("the KMS keyring", read, "is disabled")
    expect_error("Tink's envelope", lambda: cipher.decrypt(field, b"email/1"), "is disabled")
    expect("another customer", read_other(), EMAIL)


def a_cached_data_key_outlives_disabling_until_it_expires() -> None:
    arn = make_key()["Arn"]

    def cache_for(seconds: float) -> object:
        return aws_encryption_sdk.CachingCryptoMaterialsManager(
            master_key_provider=KMSMasterKey(key_id=arn, client=AGENT.client()),
            cache=aws_encryption_sdk.LocalCryptoMaterialsCache(10),
            max_age=float(seconds),
        )

    read_long = write_field(materials_manager=cache_for(LONG_CACHE_SECONDS))
    read_short = write_field(materials_manager=cache_for(SHORT_MAX_AGE_SECONDS))
    node().disable_key(KeyId=arn)
    wait_for_expiry(SHORT_MAX_AGE_SECONDS)
    expect("within max_age", read_long(), EMAIL)
    expect_error("after max_age", read_short, "Unable to decrypt")
    node().enable_key(KeyId=arn)
    expect("enabled again", read_short(), EMAIL)


def a_cached_branch_key_outlives_disabling_until_it_expires() -> None:
    (customer, arn), (other, _) = add_customer(), add_customer()
    with READER.serve(), load("encrypt_field_hierarchical", AWS_ENDPOINT_URL_DYNAMODB=READER.url) as example:
        branch_key = example.create_branch_key(customer)
        keyring = example.make_keyring(customer, branch_key, LONG_CACHE_SECONDS)
        read_short = write_field(keyring=example.make_keyring(customer, branch_key, SHORT_TTL_SECONDS))
        read_long = write_field(keyring=keyring)
        node().disable_key(KeyId=arn)
        wait_for_expiry(SHORT_TTL_SECONDS)
        expect("within ttl_seconds", read_long(), EMAIL)
        expect("even a new field", write_field(keyring=keyring)(), EMAIL)
        expect_error("after ttl_seconds", read_short, "is disabled")
        example.make_keyring.cache_clear()
        restarted = example.make_keyring(customer, branch_key, LONG_CACHE_SECONDS)
        expect_error("after a restart", lambda: write_field(keyring=restarted), "is disabled")
        read_other = write_field(keyring=example.make_keyring(other, example.create_branch_key(other)))
        expect("another customer in the same table", read_other(), EMAIL)


def a_loaded_keyset_outlives_disabling() -> None:
    aead.register()
    arn = make_key()["Arn"]
    key = awskms.new_client(boto3_client=AGENT.client()).get_aead(f"aws-kms://{arn}")
    stored = proto_keyset_format.serialize_encrypted(
        tink.new_keyset_handle(aead.aead_key_templates.AES256_GCM), key, b""
    )
    cipher = proto_keyset_format.parse_encrypted(stored, key, b"").primitive(aead.Aead)
    field = cipher.encrypt(EMAIL, b"email/1")
    node().disable_key(KeyId=arn)
    expect("the loaded keyset", cipher.decrypt(field, b"email/1"), EMAIL)
    expect_error("loading it again", lambda: proto_keyset_format.parse_encrypted(stored, key, b""), "is disabled")


SECTIONS = [
    the_guide_shows_the_examples_and_runs,
    a_field_opens_only_for_its_customer_and_row,
    python_and_javascript_read_each_other,
    without_a_cache_disabling_locks_one_customer_at_once,
    a_cached_data_key_outlives_disabling_until_it_expires,
    a_cached_branch_key_outlives_disabling_until_it_expires,
    a_loaded_keyset_outlives_disabling,
]
