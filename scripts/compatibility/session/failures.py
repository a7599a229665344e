"""Provokes the documented exit codes. `members.py` provokes the code for a lost quorum."""

import socket
import ssl
import threading
from contextlib import ExitStack, suppress
from dataclasses import replace

from compatibility.session.recorder import Recorder
from lib.harness import ports

# The length of the HTTP/2 preface and of a frame header, an empty SETTINGS frame, and the type of a HEADERS frame.
PREFACE_BYTES = 24
FRAME_HEADER_BYTES = 9
SETTINGS = bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
HEADERS = 1


def refusals(session: Recorder) -> None:
    client = session.client
    session.provoke("success", "random --bytes 1")
    session.provoke("unknown key", "key describe alias/absent")
    session.as_principal("auditor").provoke("denied request", "encrypt main --in message")
    session.provoke("invalid ciphertext", "decrypt --in message")
    session.provoke("node that cannot start", "server --config message")
    session.provoke("unknown flag", "status --no-such-flag", has_json=False)
    session.provoke("missing file", "encrypt main --in absent")
    client.call("audit export --out whole.jsonl")
    lines = (client.cwd / "whole.jsonl").read_text().splitlines(keepends=True)
    client.write("shortened.jsonl", "".join(lines[:3] + lines[4:]))
    session.provoke("export without an entry", "audit verify --in shortened.jsonl")


def outages(session: Recorder) -> None:
    """Each command waits for its timeout, and needs no cluster."""
    with ExitStack() as stack:
        address = ports.claim_address(stack)
        # Without a domain id, the client sends a request without asking the node for a proof.
        env = {name: value for name, value in session.client.at(address).env.items() if name != "CONCLAVE_DOMAIN"}
        session = session.using(replace(session.client, env=env))
        session.provoke("unreachable node", "key create --timeout 1")
        session.provoke("doctor without any node", "doctor --timeout 1")

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(session.client.cwd / "dev/n1/node.pem", session.client.cwd / "dev/n1/node.key")
        tls.set_alpn_protocols(["h2"])
        listener = stack.enter_context(socket.create_server(("127.0.0.1", int(address.rpartition(":")[2]))))
        stack.callback(listener.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=_drop_requests, args=(listener, tls), daemon=True).start()
        session.provoke("lost response", "key create --timeout 15")


def _drop_requests(listener: socket.socket, tls: ssl.SSLContext) -> None:
    """Acts as a node that crashes after it has received a request."""
    while True:
        try:
            connection, _ = listener.accept()
        except OSError:
            return
        with suppress(OSError), tls.wrap_socket(connection, server_side=True) as peer, peer.makefile("rb") as stream:
            peer.sendall(SETTINGS)
            stream.read(PREFACE_BYTES)
            while len(header := stream.read(FRAME_HEADER_BYTES)) == FRAME_HEADER_BYTES and header[3] != HEADERS:
                stream.read(int.from_bytes(header[:3]))
