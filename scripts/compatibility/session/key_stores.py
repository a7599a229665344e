"""Steps for a key store in SoftHSM."""

from compatibility import devices
from compatibility.devices import KEY_STORE, PIN_FILE
from compatibility.session.recorder import Recorder
from lib.harness import web

SPEC = "ECC_NIST_P256"


def objects(session: Recorder) -> None:
    local = session.using(devices.with_token(session.client))
    local.step("hsm create-key", devices.format_object_flags("default"))
    local.step("hsm create-key", f"{devices.format_object_flags('pair')} --spec {SPEC}", "pair")
    local.client.call(f"hsm create-key {devices.format_object_flags('next')}")
    local.step("hsm check", f"--config n1/conclave.toml --store {KEY_STORE} --pin-file {PIN_FILE}", "key store")


def removal(session: Recorder) -> None:
    session.client.call(f"hsm connect {KEY_STORE} --pin-file {PIN_FILE}")
    session.step("hsm disconnect", f"{KEY_STORE} --delete", "deleted")


def keys_in_store(session: Recorder) -> None:
    client = session.client
    session.step("hsm connect", f"{KEY_STORE} --pin-file {PIN_FILE}")
    session.step("key create", f"--alias ledger --hsm {KEY_STORE}", "key store")
    client.call(f"key create --alias pair --hsm {KEY_STORE} --hsm-key pair --spec {SPEC} --usage SIGN_VERIFY")
    session.step("hsm connect", f"{KEY_STORE} --hsm-key next", "new secret")
    session.step("key describe", "ledger", "key store")
    session.record("status", {"key_stores": client.call("status")["key_stores"]}, "key store")
    session.record("aws DescribeCustomKeyStores", web.call_aws(client, "DescribeCustomKeyStores", {}))
    session.step("hsm disconnect", KEY_STORE)
    session.provoke("disconnected key store", "encrypt ledger --in message")
    client.call(f"hsm connect {KEY_STORE}")


def tokens(session: Recorder) -> None:
    session.step("key public-key", "pair --jwks", "JWK set")
    session.step("key sign", "pair --algorithm ECDSA_SHA_256 --in message --jwt", "JWT")


SCENES = [objects, removal, keys_in_store, tokens]
