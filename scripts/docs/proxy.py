"""A stand-in for a company's HTTP proxy, on the loopback of each machine of scripts/docs/newcomer.

It records each connection, and forwards nothing. Run as a program, this file is the server of one machine.
"""

import socketserver
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

HOST, PORT = "127.0.0.1", 3128
PROXY_URL = f"http://{HOST}:{PORT}"
REFUSAL = b"HTTP/1.1 403 Refused by the recording proxy\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


class RecordingProxy:
    """The servers of all machines. They end with the PID namespace of the script."""

    def __init__(self, log: Path, networks: Mapping[str, Path]) -> None:
        """`networks` has the file of each machine's network namespace."""
        self._log = log
        self._taken = 0
        with log.open("ab") as file:
            for machine, network in networks.items():
                command = ["nsenter", f"--net={network}", sys.executable, "-B", __file__, machine]
                server = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=file)
                if not server.stdout or server.stdout.readline() != b"ready\n":
                    sys.exit(f"cannot start the proxy on {machine}:\n{log.read_text()}")

    def take_requests(self) -> list[str]:
        """The machine and the first line of each request since the last call."""
        lines = self._log.read_text().splitlines()[self._taken :]
        self._taken += len(lines)
        return lines


class Recorder(socketserver.StreamRequestHandler):
    timeout = 5

    def handle(self) -> None:
        line = b""
        with suppress(OSError):
            line = self.rfile.readline(1000).strip()
        sys.stderr.write(f"on {sys.argv[1]}: {line!r}\n")
        with suppress(OSError):
            self.wfile.write(REFUSAL)


def serve() -> None:
    with socketserver.ThreadingTCPServer((HOST, PORT), Recorder) as server:
        print("ready", flush=True)
        server.serve_forever()


if __name__ == "__main__":
    serve()
