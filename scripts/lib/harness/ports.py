"""Reserves loopback ports by the protocol of crates/cli/src/dev/ports.rs, so that concurrent tests never collide."""

import random
import socket
from contextlib import ExitStack
from pathlib import Path

from lib.harness.waiting import HarnessError, wait_for

FIRST = 10_000
END = 1 << 16
RANGE_MIN = 1_000
# Another run of the gate holds a name for the time that a fixture needs to open.
NAME_WAIT_SECS = 900


def claim_address(stack: ExitStack) -> str:
    """Returns a free `127.0.0.1:PORT`, reserved until `stack` closes."""
    ports = list(_non_ephemeral_range())
    random.shuffle(ports)
    for port in ports:
        if _claim(stack, f"conclave-dev/{port}") and _is_free(port):
            return f"127.0.0.1:{port}"
    raise HarnessError("no loopback port is free")


def claim_name(stack: ExitStack, name: str) -> None:
    """Waits until no other process on the machine holds `name`, and holds `name` until `stack` closes."""
    wait_for(
        f"another process to free the abstract socket {name} (see `ss -xap`)",
        lambda: _claim(stack, name),
        NAME_WAIT_SECS,
    )


def listens(address: int | str, host: str = "127.0.0.1") -> bool:
    """Whether a port, or the path of a Unix socket, accepts connections."""
    with socket.socket(socket.AF_INET if isinstance(address, int) else socket.AF_UNIX) as probe:
        return probe.connect_ex((host, address) if isinstance(address, int) else address) == 0


def _claim(stack: ExitStack, name: str) -> bool:
    claim = socket.socket(socket.AF_UNIX)
    try:
        claim.bind(f"\0{name}")
    except OSError:
        claim.close()
        return False
    stack.enter_context(claim)
    return True


def _is_free(port: int) -> bool:
    # The probe never listens, so a child that briefly inherits the socket cannot block a node.
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def _non_ephemeral_range() -> range:
    first, last = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    if first >= FIRST + RANGE_MIN:
        return range(FIRST, first)
    if last + RANGE_MIN < END:
        return range(max(last + 1, FIRST), END)
    return range(FIRST, END)
