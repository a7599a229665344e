"""TLS for the clients and the stand-in servers of the checks."""

import socket
import ssl
import threading
from http.server import HTTPServer
from pathlib import Path

from lib.harness import processes
from lib.harness.waiting import DEADLINE_SECS

# OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name.
VERIFY_WITHOUT_DATES = 0x200000


def client_context(ca: str | Path, certificate: str | Path, key: str | Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(ca)
    context.load_cert_chain(certificate, key)
    return context


def connect(address: str, context: ssl.SSLContext, timeout_secs: float = DEADLINE_SECS) -> ssl.SSLSocket:
    """`address` has the form HOST:PORT."""
    host, _, port = address.rpartition(":")
    return context.wrap_socket(socket.create_connection((host, int(port)), timeout_secs), server_hostname=host)


def serve_https(server: HTTPServer, stem: str | Path) -> None:
    """Serves in a background thread, with the certificate STEM.pem and the key STEM.key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{stem}.pem", f"{stem}.key")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def create_certificate(name: str, folder: Path = Path()) -> None:
    """Writes NAME.pem, which is self-signed for 127.0.0.1, and NAME.key."""
    key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
    line = f"openssl req -x509 {key} -subj /CN={name} -addext subjectAltName=IP:127.0.0.1 -out {name}.pem"
    processes.check_output(line.split(), folder)
