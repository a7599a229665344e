"""Requests for both the agent and PyKMIP's server, with the result of each. DIFFERENCES lists where the two disagree.

A result is the name of a result reason, SUCCESS, or the value that the case observes. Both servers must give exactly
the listed result, so a difference can neither appear nor vanish unnoticed.
"""

import uuid
from collections.abc import Callable
from dataclasses import dataclass

from integrations.tests.kmip.client import AES, CBC, DECRYPT, SUCCESS, Client, attribute, reason_of
from kmip.core import enums

# PyKMIP's ids are numbers.
UNKNOWN = "999999"
# The first block of the example for CBC-AES128 in NIST SP 800-38A, F.2.1.
KEY = bytes.fromhex("2b7e151628aed2a6abf7158809cf4f3c")
IV = bytes(range(16))
BLOCK = bytes.fromhex("6bc1bee22e409f96e93d7e117393172a")
ENCRYPTED_BLOCK = "7649abac8119b246cee98e9b12e9197d"
# The calls that take a new object to each state.
PATHS = {
    "pre-active": [],
    "active": [Client.activate],
    "deactivated": [Client.activate, Client.deactivate],
    "compromised": [Client.compromise],
    "destroyed": [Client.destroy],
}


@dataclass(frozen=True)
class Agreement:
    name: str
    # Takes a client, and returns the result.
    run: Callable
    result: object


@dataclass(frozen=True)
class Difference:
    name: str
    run: Callable
    pykmip: object
    agent: object
    why: str


def fresh_name():
    return uuid.uuid4().hex


def key_in(client, state, **options):
    """Registers KEY, and takes it to `state`."""
    uid = client.register_key(KEY, fresh_name(), **options)
    for step in PATHS[state]:
        step(client, uid)
    return uid


def on_key(state, call):
    """The case that gives the id of a key in `state` to `call`. The state `unknown` has no key."""
    return lambda client: reason_of(call, client, UNKNOWN if state == "unknown" else key_in(client, state))


def encrypt(client, uid, parameters=CBC, iv=IV):
    return client.encrypt(BLOCK, uid, parameters, iv)[0]


def decrypt(client, uid, iv=IV, length=None):
    ciphertext = encrypt(client, key_in(client, "active"))
    assert client.decrypt(ciphertext[:length], uid, CBC, iv) == BLOCK


def through(call, **options):
    """The case that gives an unknown id to `call`, on a connection with other options."""

    def run(client):
        with Client(client.port, **options) as other:
            return reason_of(call, other, UNKNOWN)

    return run


def reuse_name(client, destroys_first):
    name = fresh_name()
    first = client.create(AES, 256, name=name)
    if destroys_first:
        client.destroy(first)
    return reason_of(client.create, AES, 256, name=name)


def encrypt_with_secret(client):
    uid = client.register_secret(KEY, fresh_name())
    client.activate(uid)
    return reason_of(encrypt, client, uid)


def state_after_ca_compromise(client):
    uid = key_in(client, "active")
    client.revoke(enums.RevocationReasonCode.CA_COMPROMISE, uid)
    return client.state(uid)


def create_key_pair(client):
    masks = enums.CryptographicUsageMask
    usage = {"public_usage_mask": [masks.VERIFY], "private_usage_mask": [masks.SIGN]}
    return reason_of(client.create_key_pair, enums.CryptographicAlgorithm.RSA, 2048, **usage)


def get_wrapped(client, uid):
    parameters = {"block_cipher_mode": enums.BlockCipherMode.NIST_KEY_WRAP}
    wrapper = {"unique_identifier": uid, "cryptographic_parameters": parameters}
    client.get(uid, {"wrapping_method": enums.WrappingMethod.ENCRYPT, "encryption_key_information": wrapper})


CALLS = {
    "Get": Client.get,
    "GetAttributes": Client.get_attributes,
    "GetAttributeList": Client.get_attribute_list,
    "Activate": Client.activate,
    "Revoke": Client.deactivate,
    "Revoke as compromised": Client.compromise,
    "Destroy": Client.destroy,
    "Encrypt": encrypt,
    "Decrypt": decrypt,
}
DENIED = "PERMISSION_DENIED"
ILLEGAL = "ILLEGAL_OPERATION"
INVALID = "INVALID_FIELD"
NO_FEATURE = "FEATURE_NOT_SUPPORTED"
NOT_FOUND = "ITEM_NOT_FOUND"
NOT_SUPPORTED = "OPERATION_NOT_SUPPORTED"
STATES = ("pre-active", "active", "deactivated", "compromised")
# The result of each call in each of STATES. DIFFERENCES has the cases that are None here.
BY_STATE = {
    "Get": (SUCCESS, SUCCESS, SUCCESS, SUCCESS),
    "GetAttributes": (SUCCESS, SUCCESS, SUCCESS, SUCCESS),
    "GetAttributeList": (SUCCESS, SUCCESS, SUCCESS, SUCCESS),
    "Activate": (SUCCESS, DENIED, DENIED, DENIED),
    "Revoke": (ILLEGAL, SUCCESS, ILLEGAL, ILLEGAL),
    "Revoke as compromised": (SUCCESS, SUCCESS, SUCCESS, None),
    "Destroy": (SUCCESS, DENIED, SUCCESS, SUCCESS),
    "Encrypt": (DENIED, SUCCESS, DENIED, DENIED),
    "Decrypt": (DENIED, SUCCESS, None, None),
}

AGREEMENTS = [
    *(
        Agreement(f"{name}, {state} key", on_key(state, CALLS[name]), result)
        for name, results in BY_STATE.items()
        for state, result in zip(STATES, results, strict=True)
        if result
    ),
    *(
        Agreement(f"{name}, {state} key", on_key(state, call), NOT_FOUND)
        for name, call in CALLS.items()
        for state in ("unknown", "destroyed")
    ),
    Agreement("Create AES-100", lambda c: reason_of(c.create, AES, 100), INVALID),
    Agreement("Create RSA", lambda c: reason_of(c.create, enums.CryptographicAlgorithm.RSA, 2048), INVALID),
    Agreement("Create with the name of a destroyed key", lambda c: reuse_name(c, destroys_first=True), SUCCESS),
    Agreement("Locate without a match", lambda c: c.find(fresh_name()), []),
    Agreement("Locate at most one", lambda c: len(c.locate(maximum_items=1)), 1),
    Agreement("GetAttributes of an absent Link", lambda c: c.attributes(key_in(c, "active"), "Link"), {}),
    Agreement("Modify the state", on_key("active", lambda c, uid: c.modify(uid, "State", enums.State.ACTIVE)), DENIED),
    Agreement("Modify an absent group", on_key("active", lambda c, uid: c.modify(uid, "Object Group", "a")), NOT_FOUND),
    Agreement(
        "Modify an absent contact", on_key("active", lambda c, uid: c.modify(uid, "Contact Information", "a")), INVALID
    ),
    Agreement("Delete the name", on_key("active", lambda c, uid: c.delete(uid, "Name")), SUCCESS),
    Agreement("Delete the state", on_key("active", lambda c, uid: c.delete(uid, "State")), DENIED),
    Agreement("Delete an absent group", on_key("active", lambda c, uid: c.delete(uid, "Object Group")), NOT_FOUND),
    Agreement("Encrypt NIST's example", lambda c: encrypt(c, key_in(c, "active"))[:16].hex(), ENCRYPTED_BLOCK),
    Agreement("Encrypt with secret data", encrypt_with_secret, DENIED),
    Agreement(
        "Encrypt against the mask", lambda c: reason_of(encrypt, c, key_in(c, "active", masks=[DECRYPT])), DENIED
    ),
    Agreement("Encrypt without parameters", on_key("active", lambda c, uid: encrypt(c, uid, None)), INVALID),
    Agreement(
        "Encrypt without a padding method",
        on_key("active", lambda c, uid: encrypt(c, uid, CBC | {"padding_method": None})),
        INVALID,
    ),
    Agreement("Encrypt in KMIP 1.1", through(encrypt, version="1.1"), NOT_SUPPORTED),
    Agreement("Decrypt without an IV", on_key("active", lambda c, uid: decrypt(c, uid, iv=None)), INVALID),
    Agreement("ReKey", on_key("active", Client.rekey), NOT_SUPPORTED),
]

DIFFERENCES = [
    Difference(
        "Create with a name that is taken",
        lambda c: reuse_name(c, destroys_first=False),
        pykmip=SUCCESS,
        agent=INVALID,
        why="a name is unique, so a client that finds its key by name never gets another key",
    ),
    Difference(
        "Create with two names",
        lambda c: reason_of(c.create_key, attribute("Name", fresh_name(), 0), attribute("Name", fresh_name(), 1)),
        pykmip=SUCCESS,
        agent=NO_FEATURE,
        why="a stored key has one name",
    ),
    Difference(
        "Create a sensitive key",
        through(lambda c, _: c.create_key(attribute("Sensitive", True)), version="1.4"),
        pykmip=SUCCESS,
        agent=NO_FEATURE,
        why="every stored key can be read, so the attribute would be a false promise",
    ),
    Difference(
        "Create with an Activation Date in the year 2100",
        lambda c: reason_of(c.create_key, attribute("Activation Date", 4_102_444_800)),
        pykmip=INVALID,
        agent=NO_FEATURE,
        why="the agent takes a date that has come, but no state changes by itself later",
    ),
    Difference(
        "Create with a custom attribute",
        lambda c: reason_of(c.create_key, attribute("x-purpose", "disk")),
        pykmip=INVALID,
        agent=SUCCESS,
        why="the agent stores attributes that it does not know",
    ),
    Difference(
        "Get under an unknown Operation Policy Name",
        lambda c: reason_of(c.get, c.create(AES, 256, operation_policy_name="other")),
        pykmip=DENIED,
        agent=SUCCESS,
        why="the attribute is only stored; the policies of the parent decide",
    ),
    Difference(
        "Create 3DES",
        lambda c: reason_of(c.create, enums.CryptographicAlgorithm.TRIPLE_DES, 192),
        pykmip=SUCCESS,
        agent=INVALID,
        why="the cluster generates only AES keys",
    ),
    Difference(
        "Register 4,097 bytes",
        lambda c: reason_of(c.register_secret, bytes(4097), fresh_name()),
        pykmip=SUCCESS,
        agent=INVALID,
        why="a value is an ordinary plaintext of the parent",
    ),
    Difference(
        "Activate an opaque object",
        lambda c: reason_of(c.activate, c.register_opaque(KEY, fresh_name())),
        pykmip=ILLEGAL,
        agent=SUCCESS,
        why="every stored key has a state",
    ),
    Difference(
        "Revoke as compromised, compromised key",
        on_key("compromised", Client.compromise),
        pykmip=SUCCESS,
        agent=ILLEGAL,
        why="no state leads to itself, so the first reason and date stay",
    ),
    Difference(
        "Revoke for a compromised CA",
        state_after_ca_compromise,
        pykmip="DEACTIVATED",
        agent="COMPROMISED",
        why="both kinds of compromise count",
    ),
    *(
        Difference(
            f"Decrypt, {state} key",
            on_key(state, decrypt),
            pykmip=DENIED,
            agent=SUCCESS,
            why="the data of a revoked key must be able to move to a new key",
        )
        for state in ("deactivated", "compromised")
    ),
    Difference(
        "Encrypt in ECB",
        on_key("active", lambda c, uid: encrypt(c, uid, CBC | {"block_cipher_mode": enums.BlockCipherMode.ECB})),
        pykmip=SUCCESS,
        agent=INVALID,
        why="the agent has only GCM and CBC",
    ),
    Difference(
        "Encrypt with the padding of ANSI X9.23",
        on_key("active", lambda c, uid: encrypt(c, uid, CBC | {"padding_method": enums.PaddingMethod.ANSI_X923})),
        pykmip=SUCCESS,
        agent=INVALID,
        why="the agent pads only as in PKCS #5",
    ),
    Difference(
        "Encrypt with a short IV",
        on_key("active", lambda c, uid: encrypt(c, uid, iv=IV[:8])),
        pykmip="GENERAL_FAILURE",
        agent=INVALID,
        why="the agent keeps General Failure for faults that are not the client's",
    ),
    Difference(
        "Decrypt a part of a block",
        on_key("active", lambda c, uid: decrypt(c, uid, length=15)),
        pykmip="GENERAL_FAILURE",
        agent="CRYPTOGRAPHIC_FAILURE",
        why="the agent keeps General Failure for faults that are not the client's",
    ),
    Difference(
        "Get without an id, after a Register in an earlier request",
        on_key("active", lambda c, _: c.get()),
        pykmip=SUCCESS,
        agent="MISSING_DATA",
        why="the ID placeholder ends with its batch",
    ),
    Difference(
        "Get wrapped by a key that may not wrap",
        on_key("active", get_wrapped),
        pykmip=DENIED,
        agent=NO_FEATURE,
        why="the agent wraps no keys",
    ),
    Difference(
        "CreateKeyPair",
        create_key_pair,
        pykmip=SUCCESS,
        agent=NOT_SUPPORTED,
        why="private keys belong in KMS keys, which never leave the cluster",
    ),
    Difference(
        "A request with a password",
        through(Client.get, username="user", password="unchecked"),
        pykmip=NOT_FOUND,
        agent="AUTHENTICATION_NOT_SUCCESSFUL",
        why="a password that nobody checks would only seem to protect the keys",
    ),
    Difference(
        "A request in KMIP 2.0",
        through(Client.get, version="2.0"),
        pykmip=NOT_FOUND,
        agent="INVALID_MESSAGE",
        why="the agent has no KMIP 2.x",
    ),
    Difference(
        "The newest version in DiscoverVersions",
        lambda c: c.versions()[0],
        pykmip="2.0",
        agent="1.4",
        why="the agent has no KMIP 2.x",
    ),
]


def find_surprises(pykmip_port, agent_port):
    """Runs every case on both servers, and returns a line for each result that is not the listed one."""
    surprises = []

    def check(case, server, port, expected):
        # A connection for each case, so that a broken one spoils no later case.
        try:
            with Client(port) as client:
                result = case.run(client)
        except Exception as error:  # noqa: BLE001 - one run should show all surprises
            result = error
        if result != expected:
            surprises.append(f"{case.name}: {server} gives {result!r}, and not {expected!r}")

    for case in [*AGREEMENTS, *DIFFERENCES]:
        is_difference = isinstance(case, Difference)
        assert not is_difference or case.pykmip != case.agent, case.name
        check(case, "PyKMIP's server", pykmip_port, case.pykmip if is_difference else case.result)
        check(case, "the agent", agent_port, case.agent if is_difference else case.result)
    return surprises
