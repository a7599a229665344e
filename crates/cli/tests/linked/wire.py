"""The network between the domains: a relay that carries every connection of a link, and that a test can cut.

The nodes run under a group id of their own. The firewall of the test's network namespace sends their connections to
any API port through the relay, and refuses the rest. So a link cannot evade a cut with an endpoint that it has learned.
"""

import contextlib
import socket
import subprocess
import threading
import time

NODES_GID = 4242
# A connection's first turns have the TLS handshake and the domain proof, and no key. A slow trigger would time them out.
HANDSHAKE_TURNS = 4


class Wire:
    def __init__(self, api_ports, is_silent):
        """`api_ports` has the ports of each of the two domains.

        A silent cut holds all bytes, and delivers them after the healing. Any other cut ends the connections.
        """
        self.is_silent = is_silent
        self._lock = threading.RLock()
        self._open = threading.Event()
        self._open.set()
        self._sockets = set()
        self._trigger = None
        self._watched = None
        self._asked_at = 0.0
        self._owners = {port: name for name, ports in api_ports.items() for port in ports}
        for port in self._owners:
            listener = socket.create_server(("127.0.0.1", 0))
            threading.Thread(target=self._accept, args=(listener, port), daemon=True).start()
            rule = f"-A OUTPUT -p tcp -m owner --gid-owner {NODES_GID} --dport {port} -j"
            for command in (
                f"iptables -t nat {rule} REDIRECT --to-ports {listener.getsockname()[1]}",
                f"iptables {rule} REJECT --reject-with tcp-reset",
            ):
                subprocess.run(command.split(), check=True)

    @property
    def is_cut(self):
        return not self._open.is_set()

    def cut(self):
        with self._lock:
            self._trigger = None
            self._open.clear()
            if not self.is_silent:
                end(*self._sockets.copy())

    def cut_when(self, watched, trigger):
        """Asks `trigger` before any data of the domain `watched` passes. So no news of the event gets out."""
        with self._lock:
            self._watched = watched
            self._trigger = trigger

    def heal(self):
        self._trigger = None
        self._open.set()

    def _accept(self, listener, port):
        while True:
            caller, _ = listener.accept()
            callee = socket.create_connection(("127.0.0.1", port))
            turns = []
            for source, sink in ((caller, callee), (callee, caller)):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(
                    target=self._carry, args=(source, sink, turns, port, source is callee), daemon=True
                ).start()

    def _carry(self, source, sink, turns, port, is_answer):
        """`turns` lists the senders of a connection's handshake, and is shared by both directions."""
        self._sockets.add(source)
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if len(turns) <= HANDSHAKE_TURNS and turns[-1:] != [source]:
                    turns.append(source)
                if len(turns) > HANDSHAKE_TURNS and (self._owners[port] == self._watched) == is_answer:
                    self._ask_trigger()
                if not (self._open.wait() if self.is_silent else self._open.is_set()):
                    break
                sink.sendall(data)
        end(source, sink)
        self._sockets.remove(source)

    def _ask_trigger(self):
        received_at = time.monotonic()
        with self._lock:
            # One answer serves all data that was received before the question.
            if (trigger := self._trigger) and self._asked_at <= received_at:
                self._asked_at = time.monotonic()
                if trigger():
                    self.cut()


def end(*connections):
    for connection in connections:
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)
