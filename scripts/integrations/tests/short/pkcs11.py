"""The PKCS#11 library with every mechanism, under sixteen threads and forks, and with wrong calls."""

import hashlib
import os
import signal
import socket
import struct
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ctypes import addressof, byref, c_ulong, create_string_buffer
from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, utils
from integrations.harness.cluster import Cluster, audit, restart_agent
from integrations.harness.processes import DEADLINE_SECS, ok, run
from integrations.tests.support import pkcs11_library as p11
from integrations.tests.support.pkcs11 import KEYS, SOCKET, count_entries, create_keys, serve
from integrations.tests.support.pkcs11_library import Field, Library, Result, Session, field, result_of

NEEDS = [p11.LIBRARY]
MESSAGE = b"release 1.0"
DIGEST = hashlib.sha256(MESSAGE).digest()
SHA_2 = (hashes.SHA256(), hashes.SHA384(), hashes.SHA512())
ECDSA = field(p11.CKM_ECDSA)
POINT_FORMAT = (serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint)
THREADS = 16


def main() -> None:
    check(rounds=3)


def check(rounds: int) -> None:
    """`rounds` is the number of forks, and of the signatures of each thread."""
    Cluster("--nodes 1")
    library = Library()
    assert library.slots() == {}
    create_keys(*KEYS)
    agent = serve(*KEYS)
    slots = library.slots()
    assert list(slots) == list(KEYS)
    sessions = {label: Session(library, slot) for label, slot in slots.items()}
    ok("the library has no token without an agent, and then one for each key")

    signatures = sign_with_every_mechanism(sessions)
    signatures += sign_messages(sessions)
    decrypt(sessions["oaep"])
    derive(sessions)
    read_attributes(sessions)
    signatures += make_wrong_calls(sessions)
    signatures += share_between_threads_and_forks(library, slots["p256"], rounds)
    signatures += keep_connections(sessions["p256"])
    assert len(audit("--action Sign --limit 100000")) == count_entries("Sign") == signatures
    ok(f"{signatures} signatures have as many audit entries, and no question or wrong call has one")

    run("conclave key disable p384")
    assert result_of(sessions["p384"].sign, ECDSA, DIGEST) == Result.FUNCTION_REJECTED
    agent.wait_until(lambda: "cannot use p384: DisabledException" in agent.output())
    run("conclave alias delete alias/k256")
    agent = restart_agent(SOCKET)
    sign_ecdsa(sessions["p256"])
    agent.wait_until(lambda: all(f"{label} has no token yet" in agent.output() for label in ("p384", "k256")))
    in_child(lambda: start_afresh(library, slots, empty=("p384", "k256")))
    assert agent.stop() == 0
    assert result_of(sessions["p256"].sign, ECDSA, DIGEST) == Result.DEVICE_ERROR
    serve("p521", "p256")
    sign_ecdsa(sessions["p256"])
    assert result_of(sessions["p384"].sign, ECDSA, DIGEST) == Result.KEY_HANDLE_INVALID
    assert library.slots() == {label: slots[label] for label in ("p256", "p521")}
    ok("a disable applies at once, and after a restart of the agent each session and slot has its old key or none")

    meet_a_broken_agent(library)
    in_child(lambda: cancel_a_waiting_thread(library))
    in_child(lambda: unload_and_fork(library))
    ok("the program may cancel a thread during a call, and may fork after it has unloaded the library")


def public_key(session: Session):
    return serialization.load_der_public_key(session.attribute(p11.CKA_PUBLIC_KEY_INFO))


def sign_ecdsa(session: Session, algorithm: hashes.HashAlgorithm = SHA_2[0]) -> None:
    raw = session.sign(ECDSA, hashlib.new(algorithm.name, MESSAGE).digest())
    public_key(session).verify(encode_ecdsa(raw), MESSAGE, ec.ECDSA(algorithm))


def encode_ecdsa(raw: bytes) -> bytes:
    half = len(raw) // 2
    return utils.encode_dss_signature(int.from_bytes(raw[:half]), int.from_bytes(raw[half:]))


def start_afresh(library: Library, slots: dict[str, int], empty: tuple[str, ...]) -> None:
    library.call("Finalize", None)
    library.call("Initialize", None)
    assert library.slots() == {label: slot for label, slot in slots.items() if label not in empty}
    assert library.numbers("GetSlotList", 0) == list(slots.values())
    assert result_of(Session, library, slots[empty[0]]) == Result.TOKEN_NOT_PRESENT


def sign_with_every_mechanism(sessions: dict[str, Session]) -> int:
    rsa, curves = sessions["rsa"], ("p256", "p384", "p521", "k256")
    for number, algorithm in enumerate(SHA_2, 1):
        digest = hashlib.new(algorithm.name, MESSAGE).digest()
        head = f"30{17 + len(digest):02x} 300d 0609 6086480165030402{number:02x} 0500 04{len(digest):02x}"
        signature = rsa.sign(field(p11.CKM_RSA_PKCS), bytes.fromhex(head) + digest)
        public_key(rsa).verify(signature, MESSAGE, padding.PKCS1v15(), algorithm)
        signature = rsa.sign(field(p11.CKM_RSA_PKCS_PSS, *p11.HASHES[algorithm.name], len(digest)), digest)
        public_key(rsa).verify(signature, MESSAGE, padding.PSS(padding.MGF1(algorithm), len(digest)), algorithm)
        # Java asks for the hash function before it uses PSS.
        rsa.library.call("GetMechanismInfo", rsa.slot, p11.HASHES[algorithm.name][0], (c_ulong * 3)())
        for curve in curves:
            sign_ecdsa(sessions[curve], algorithm)
    longest = os.urandom(4096)
    public_key(sessions["ed25519"]).verify(sessions["ed25519"].sign(field(p11.CKM_EDDSA), longest), longest)
    ok("RSA, PSS and four curves sign with each of three hash functions, and Ed25519 signs 4,096 bytes")
    return len(SHA_2) * (2 + len(curves)) + 1


def sign_at_once(session: Session, mechanism: Field, message: bytes) -> bytes:
    """Passes the message three times, as a program does that has to learn the size."""
    session.call("SignInit", byref(mechanism), session.key)
    session.call("Sign", message, len(message), None, byref(c_ulong()))
    assert result_of(session.finish, "Sign", message, 1) == Result.BUFFER_TOO_SMALL
    return session.finish("Sign", message)


def sign_in_parts(session: Session, mechanism: Field, message: bytes) -> bytes:
    session.call("SignInit", byref(mechanism), session.key)
    for part in (message[:1], b"", message[1:]):
        session.call("SignUpdate", part or None, len(part))
    output, length = create_string_buffer(512), c_ulong()
    assert result_of(session.call, "SignFinal", output, byref(length)) == Result.BUFFER_TOO_SMALL
    session.call("SignFinal", output, byref(length))
    return output.raw[: length.value]


def sign_messages(sessions: dict[str, Session]) -> int:
    rsa, curve = sessions["rsa"], sessions["p384"]
    cases = ((sign_at_once, os.urandom(10_000)), (sign_in_parts, os.urandom(10_000)), (sign_at_once, b""))
    for step, algorithm in enumerate(SHA_2):
        salt_bytes = algorithm.digest_size
        pss = field(p11.CKM_SHA256_RSA_PKCS_PSS + step, *p11.HASHES[algorithm.name], salt_bytes)
        for sign, message in cases:
            signature = sign(rsa, field(p11.CKM_SHA256_RSA_PKCS + step), message)
            public_key(rsa).verify(signature, message, padding.PKCS1v15(), algorithm)
            signature = sign(rsa, pss, message)
            public_key(rsa).verify(signature, message, padding.PSS(padding.MGF1(algorithm), salt_bytes), algorithm)
            signature = sign(curve, field(p11.CKM_ECDSA_SHA256 + step), message)
            public_key(curve).verify(encode_ecdsa(signature), message, ec.ECDSA(algorithm))
    allowed = struct.unpack("8L", rsa.attribute(p11.CKA_ALLOWED_MECHANISMS))
    assert sorted(allowed) == rsa.library.numbers("GetMechanismList", rsa.slot)

    other_hash = field(p11.CKM_SHA256_RSA_PKCS_PSS, *p11.HASHES["sha384"], 48)
    assert result_of(rsa.sign, other_hash, MESSAGE) == Result.MECHANISM_PARAM_INVALID
    assert result_of(sign_in_parts, curve, ECDSA, DIGEST) == Result.FUNCTION_NOT_SUPPORTED
    wrong_calls = (
        (("Sign", MESSAGE, 1, None, byref(c_ulong())), Result.OPERATION_ACTIVE),
        (("SignUpdate", None, 1), Result.ARGUMENTS_BAD),
        (("SignUpdate", MESSAGE, 1 << 62), Result.DATA_LEN_RANGE),
    )
    for call, expected in wrong_calls:
        rsa.call("SignInit", byref(field(p11.CKM_SHA256_RSA_PKCS)), rsa.key)
        rsa.call("SignUpdate", MESSAGE, len(MESSAGE))
        assert result_of(rsa.call, *call) == expected
        assert result_of(rsa.call, "SignFinal", None, byref(c_ulong())) == Result.OPERATION_NOT_INITIALIZED
    ok("nine mechanisms hash a message, at once and in parts, and a lost part ends the signature")
    return 3 * len(SHA_2) * len(cases)


def derive(sessions: dict[str, Session]) -> None:
    for label, octet_string in (("ecdh521", b"\4\x81\x85"), ("ecdh384", b"\4\x61"), ("ecdh256", b"\4\x41")):
        observer = sessions[label]
        session = Session(observer.library, observer.slot)
        peer = ec.generate_private_key(public_key(session).curve)
        secret = peer.exchange(ec.ECDH(), public_key(session))
        point = peer.public_key().public_bytes(*POINT_FORMAT)
        whole = session.derive(point)
        short = session.derive(octet_string + point, field(p11.CKA_VALUE_LEN, 16))
        assert [observer.attribute(p11.CKA_VALUE, handle) for handle in (whole, short)] == [secret, secret[-16:]]
        assert result_of(sessions["p256"].attribute, p11.CKA_VALUE, whole) == Result.OBJECT_HANDLE_INVALID
        session.call("DestroyObject", whole)
        assert observer.find(p11.CKO_SECRET_KEY) == [short]
        session.call("CloseSession")
        assert result_of(observer.attribute, p11.CKA_VALUE, short) == Result.OBJECT_HANDLE_INVALID

    for wrong in (b"", b"\4" + bytes(64), b"\2" + point[1:33], b"\4\x40" + point, bytes(5000)):
        assert result_of(observer.derive, wrong) == Result.MECHANISM_PARAM_INVALID
    assert result_of(lambda: observer.derive(point, kdf=2)) == Result.MECHANISM_PARAM_INVALID
    assert result_of(sessions["p256"].derive, point) == Result.MECHANISM_INVALID
    wrong_entries = (
        (p11.bytes_field(p11.CKA_TOKEN, b"\1"), Result.TOKEN_WRITE_PROTECTED),
        (p11.bytes_field(p11.CKA_SENSITIVE, b"\1"), Result.ATTRIBUTE_VALUE_INVALID),
        (p11.bytes_field(p11.CKA_VALUE, secret), Result.ATTRIBUTE_TYPE_INVALID),
        (field(p11.CKA_VALUE_LEN, 33), Result.TEMPLATE_INCONSISTENT),
    )
    for entry, expected in wrong_entries:
        assert result_of(observer.derive, point, entry) == expected
    assert len(audit("--action DeriveSharedSecret")) == 6
    ok("ECDH agrees on three curves, a secret ends with its session, and no wrong call reaches the cluster")


def decrypt(session: Session) -> None:
    for algorithm in (hashes.SHA1(), hashes.SHA256()):
        mechanism = field(p11.CKM_RSA_PKCS_OAEP, *p11.HASHES[algorithm.name], 1, 0, 0)
        ciphertext = public_key(session).encrypt(MESSAGE, padding.OAEP(padding.MGF1(algorithm), algorithm, None))
        session.call("DecryptInit", byref(mechanism), session.key)
        assert result_of(session.finish, "Decrypt", ciphertext, len(MESSAGE) - 1) == Result.BUFFER_TOO_SMALL
        assert session.finish("Decrypt", ciphertext, len(MESSAGE)) == MESSAGE
    assert result_of(session.decrypt, mechanism, bytes(255) + b"\2") == Result.ENCRYPTED_DATA_INVALID
    label = create_string_buffer(b"label")
    labelled = field(p11.CKM_RSA_PKCS_OAEP, *p11.HASHES["sha256"], 1, addressof(label), 5)
    assert result_of(session.decrypt, labelled, ciphertext) == Result.MECHANISM_PARAM_INVALID
    assert count_entries("Decrypt") == 2
    ok("OAEP decrypts, and a short buffer costs no second audit entry")


def read_attributes(sessions: dict[str, Session]) -> None:
    session = sessions["p256"]
    point = public_key(session).public_bytes(*POINT_FORMAT)
    assert session.attribute(p11.CKA_EC_POINT) == b"\x04\x41" + point
    assert sessions["rsa"].attribute(p11.CKA_MODULUS) == public_key(sessions["rsa"]).public_numbers().n.to_bytes(256)

    kinds = (p11.CKA_VALUE, p11.CKA_MODULUS, p11.CKA_SENSITIVE, p11.CKA_EXTRACTABLE)
    flags = create_string_buffer(b"????")
    template = (Field * 4)(*(Field(kind, addressof(flags) + index, 1) for index, kind in enumerate(kinds)))
    assert result_of(session.call, "GetAttributeValue", session.key, template, 4) == Result.ATTRIBUTE_SENSITIVE
    assert [attribute.length for attribute in template] == [p11.UNAVAILABLE, p11.UNAVAILABLE, 1, 1]
    assert flags.raw[:4] == b"??\1\0"
    ok("a private key shows only its public numbers, and a missing attribute does not hide the others")


def make_wrong_calls(sessions: dict[str, Session]) -> int:
    session, rsa, length = sessions["p256"], sessions["rsa"], c_ulong()
    session.call("Login", p11.CKU_USER, b"any", 3)
    session.call("SignInit", byref(ECDSA), session.key)
    session.call("Sign", DIGEST, len(DIGEST), None, byref(length))
    assert length.value == 64
    assert result_of(session.finish, "Sign", DIGEST, 63) == Result.BUFFER_TOO_SMALL
    assert len(session.finish("Sign", DIGEST, 64)) == 64
    assert result_of(session.finish, "Sign", DIGEST) == Result.OPERATION_NOT_INITIALIZED

    sha1_info = bytes.fromhex("3021300906052b0e03021a05000414") + bytes(20)
    assert result_of(rsa.sign, field(p11.CKM_RSA_PKCS), sha1_info) == Result.DATA_INVALID
    assert result_of(rsa.sign, field(p11.CKM_RSA_PKCS), DIGEST) == Result.DATA_INVALID
    long_salt = field(p11.CKM_RSA_PKCS_PSS, *p11.HASHES["sha256"], 222)
    assert result_of(rsa.sign, long_salt, DIGEST) == Result.MECHANISM_PARAM_INVALID
    assert result_of(rsa.sign, Field(p11.CKM_RSA_PKCS_PSS, None, 24), DIGEST) == Result.MECHANISM_PARAM_INVALID
    assert result_of(rsa.sign, ECDSA, DIGEST) == Result.MECHANISM_INVALID
    assert result_of(session.sign, ECDSA, bytes(65)) == Result.DATA_LEN_RANGE
    assert result_of(session.call, "SignInit", byref(ECDSA), rsa.key) == Result.KEY_HANDLE_INVALID
    assert result_of(session.call, "SignInit", None, session.key) == Result.ARGUMENTS_BAD
    assert result_of(session.call, "DestroyObject", session.key) == Result.TOKEN_WRITE_PROTECTED
    for data, data_len, expected in ((None, 32, Result.ARGUMENTS_BAD), (DIGEST, 1 << 63, Result.DATA_LEN_RANGE)):
        session.call("SignInit", byref(ECDSA), session.key)
        assert result_of(session.call, "Sign", data, data_len, None, byref(length)) == expected
    assert result_of(session.library.call, "Initialize", None) == Result.ALREADY_INITIALIZED
    ok("each wrong call gets its error")
    return 1


def in_child(action: Callable[[], None]) -> None:
    """Fails unless `action` returns in a forked process."""
    if (child := os.fork()) == 0:
        try:
            signal.alarm(DEADLINE_SECS)
            action()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def share_between_threads_and_forks(library: Library, slot: int, rounds: int) -> int:
    inherited = Session(library, slot)
    has_forked = threading.Event()

    def work() -> None:
        session = Session(library, slot)
        for _ in range(rounds):
            sign_ecdsa(session)
        # Searches hold the library's lock, which a fork must not copy in that state.
        while not has_forked.is_set():
            session.find(p11.CKO_PRIVATE_KEY)
        session.call("CloseSession")

    # The child verifies nothing, because another thread may have held a lock of OpenSSL at the fork.
    def work_in_child() -> None:
        assert len(inherited.sign(ECDSA, DIGEST)) == 64
        library.call("Initialize", None)
        assert result_of(inherited.sign, ECDSA, DIGEST) == Result.SESSION_HANDLE_INVALID
        assert len(Session(library, slot).sign(ECDSA, DIGEST)) == 64

    sign_ecdsa(inherited)
    with ThreadPoolExecutor(THREADS) as pool:
        workers = [pool.submit(work) for _ in range(THREADS)]
        try:
            for _ in range(rounds):
                in_child(work_in_child)
        finally:
            has_forked.set()
        for worker in workers:
            worker.result()
    sign_ecdsa(inherited)
    ok(f"{THREADS} threads sign while the process forks, and each child signs before and after its C_Initialize")
    return rounds * (THREADS + 2) + 2


def list_sockets() -> dict[int, str]:
    links = {}
    for number in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):
            links[int(number)] = os.readlink(f"/proc/self/fd/{number}")
    return {number: link for number, link in links.items() if link.startswith("socket:")}


def keep_connections(session: Session) -> int:
    """Runs in a child, which starts without the parent's connections."""
    sign_ecdsa(session)
    inherited = list_sockets()

    def sign_and_find_connection() -> tuple[int, str]:
        assert len(session.sign(ECDSA, DIGEST)) == 64
        [connection] = list_sockets().items() - others.items()
        return connection

    def check_in_child() -> None:
        others.update(list_sockets())
        assert others.items() < inherited.items(), "the child has kept a connection of its parent"
        # The agent ends a connection after a second, which a slow machine may need for a single signature.
        assert len({sign_and_find_connection() for _ in range(10)}) < 10

        number, link = sign_and_find_connection()
        with socket.socket(fileno=os.dup(number)) as copy:
            assert copy.recv(1) == b"", "the agent has not closed the idle connection"
        number, new_link = sign_and_find_connection()
        assert new_link != link

        # A daemon closes the descriptors that it does not know, and uses their numbers again.
        with open("host-file", "w+b", buffering=0) as file:
            os.dup2(file.fileno(), number)
            sign_and_find_connection()
            os.write(number, b"the host's")
        assert Path("host-file").read_bytes() == b"the host's"

        os.close(0)
        with socket.socket(fileno=os.dup(max(list_sockets().keys() - others.keys()))) as copy:
            assert copy.fileno() == 0 and copy.recv(1) == b""
        assert len(session.sign(ECDSA, DIGEST)) == 64
        assert 0 not in list_sockets(), "the library has kept the descriptor of a standard stream"

    others: dict[int, str] = {}
    in_child(check_in_child)
    ok("a connection serves many signatures, and neither a child, its end nor a reused descriptor breaks one")
    return 15


def meet_a_broken_agent(library: Library) -> None:
    """The stand-in closes each connection at once, or after a response that is cut, too large or of a later version."""
    responses = [b""] * 200 + [b"\1\0\0\0\x08\0", b"\1\xff\xff\xff\xff", b"\2\0\0\0\0"]
    listener = socket.socket(socket.AF_UNIX)
    listener.bind("broken.sock")
    listener.listen()

    def answer() -> None:
        for response in responses:
            with listener.accept()[0] as connection:
                if response:
                    connection.recv(100)
                    connection.sendall(response)

    def call() -> None:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        os.environ["CONCLAVE_PKCS11_SOCKET"] = "broken.sock"
        library.call("Initialize", None)
        for _ in responses[1:]:
            assert library.slots() == {}

    stand_in = threading.Thread(target=answer, daemon=True)
    stand_in.start()
    in_child(call)
    stand_in.join(DEADLINE_SECS)
    assert not stand_in.is_alive(), "the library has not used the socket of the variable"
    ok("a broken agent gives no token, and no SIGPIPE ends the program")


def cancel_a_waiting_thread(library: Library) -> None:
    """C_Initialize has the signature of a thread's function, and asks the agent for its tokens."""
    listener = socket.create_server("silent.sock", family=socket.AF_UNIX)
    os.environ["CONCLAVE_PKCS11_SOCKET"] = "silent.sock"
    thread, result = c_ulong(), c_ulong()
    assert p11.LIBC.pthread_create(byref(thread), None, library.functions["Initialize"], None) == 0
    with listener.accept()[0] as connection:
        connection.recv(100)
        assert p11.LIBC.pthread_cancel(thread) == 0
        # The library has to read once more.
        connection.sendall(b"\1\0\0\0\x08")
    assert p11.LIBC.pthread_join(thread, byref(result)) == 0
    assert result.value == Result.OK


def unload_and_fork(library: Library) -> None:
    library.unload()
    assert p11.LIBRARY not in Path("/proc/self/maps").read_text()
    in_child(lambda: None)
