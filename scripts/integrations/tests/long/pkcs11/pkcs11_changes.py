"""A program that lists its slots only once sees late keys and renewed chains, and works with an agent of 0.4."""

import os
import socket
import ssl
import threading
from ctypes import c_ulong, create_string_buffer
from pathlib import Path

from integrations.harness.cluster import Cluster
from integrations.harness.processes import ok, run, wait_for
from integrations.tests.short.pkcs11 import MESSAGE, sign_ecdsa
from integrations.tests.support import pkcs11_library as p11
from integrations.tests.support.pkcs11 import SOCKET, create_keys, serve
from integrations.tests.support.pkcs11_library import Library, Result, Session, field, result_of

NEEDS = [p11.LIBRARY]
DESCRIBE_SLOTS = bytes.fromhex("01 00000004 00000003")
ARGUMENTS_BAD = bytes.fromhex("01 00000008 00000003 00000007")


def main() -> None:
    Cluster("--nodes 1")
    create_keys("p256", "p384", "p521")
    run("openssl req -x509 -newkey ed25519 -noenc -keyout ca.key -subj /CN=ca -out ca.pem")
    first = issue_chain("p256")
    issue_chain("p384")
    for label in ("p384", "p521"):
        run(f"conclave key disable {label}")
    serve("p521", "p384@team=p384.pem", "p256@team=p256.pem")
    library = Library()
    assert library.slots() == {"team": 1}
    session = Session(library, 1)

    run("conclave key enable p521")
    wait_for("the token in the empty slot", lambda: has_token(library, 0))
    sign_ecdsa(Session(library, 0))
    run("conclave key enable p384")
    wait_for("the token's second key", lambda: session.find(p11.CKO_PRIVATE_KEY, "p384"))
    sign_ecdsa(Session(library, 1, "p384"))
    assert session.attribute(p11.CKA_LABEL) == b"p256"
    info = (c_ulong * 3)()
    library.call("GetMechanismInfo", 1, p11.CKM_ECDSA, info)
    assert info[:2] == [256, 384]
    assert len(session.find(p11.CKO_CERTIFICATE)) == 3
    ok("late keys appear in their own slots and move no handle, and a shared token has a common issuer once")

    def certificate() -> bytes:
        return session.attribute(p11.CKA_VALUE, *session.find(p11.CKO_CERTIFICATE, "p256"))

    assert certificate() == first
    renewed = issue_chain("p256")
    assert renewed != first
    wait_for("the renewed certificate", lambda: certificate() == renewed)
    sign_ecdsa(session)
    ok("an open session finds the renewed certificate")

    listener = socket.create_server("old.sock", family=socket.AF_UNIX)
    threading.Thread(target=relay_as_old_agent, args=(listener,), daemon=True).start()
    library.call("Finalize", None)
    os.environ["CONCLAVE_PKCS11_SOCKET"] = "old.sock"
    library.call("Initialize", None)
    assert library.slots() == {"p521": 0, "p384": 1, "p256": 2}
    assert len(Session(library, 2).sign(field(p11.CKM_ECDSA_SHA256), MESSAGE)) == 64
    ok("with an agent that knows no slots, each key is a token, and the library still hashes")


def issue_chain(label: str) -> bytes:
    """Writes LABEL.pem, and returns the key's certificate as DER."""
    Path("key.pub").write_text(run(f"conclave key public-key {label}"))
    leaf = run(f"openssl x509 -new -force_pubkey key.pub -subj /CN={label} -CA ca.pem -CAkey ca.key")
    Path(f"{label}.pem").write_text(leaf + Path("ca.pem").read_text())
    return ssl.PEM_cert_to_DER_cert(leaf)


def has_token(library: Library, slot: int) -> bool:
    info = create_string_buffer(p11.BUFFER_BYTES)
    library.call("GetSlotInfo", slot, info)
    return result_of(library.call, "GetTokenInfo", slot, info) == Result.OK


def relay_as_old_agent(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as program, socket.socket(socket.AF_UNIX) as agent, agent.makefile("rb") as response:
            request = program.recv(p11.BUFFER_BYTES)
            if request == DESCRIBE_SLOTS:
                program.sendall(ARGUMENTS_BAD)
            else:
                agent.connect(SOCKET)
                agent.sendall(request)
                program.sendall(response.read())
