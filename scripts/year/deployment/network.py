"""A bridge with a network namespace for each node. The scenario's own process and its clients sit on the bridge."""

import itertools
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from lib.harness import processes
from lib.harness.waiting import wait_for

# The first hosts get the addresses of the machines on which founding.py runs.
SUBNET = "192.0.2"


@dataclass(frozen=True)
class Host:
    name: str
    address: str
    # The words that run a program on the host.
    launcher: tuple[str, ...] = ()

    def run(self, line: str) -> str:
        return processes.check_output([*self.launcher, *line.split()], Path("/"))


CLIENTS = Host("the host of the clients", f"{SUBNET}.254")


class Network:
    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        CLIENTS.run("ip link add bridge0 up type bridge")
        # Otherwise the bridge takes the lowest address of its ports, and so changes it with each new host.
        CLIENTS.run("ip link set bridge0 address 02:00:00:00:00:01")
        CLIENTS.run(f"ip address add {CLIENTS.address}/24 dev bridge0")

    def add_host(self, name: str) -> Host:
        host = Host(name, f"{SUBNET}.{next(self._numbers)}", ("nsenter", f"--net=/run/netns/{name}"))
        CLIENTS.run(f"ip netns add {name}")
        CLIENTS.run(f"ip link add {name} up master bridge0 type veth peer name eth0 netns {name}")
        for line in (f"address add {host.address}/24 dev eth0", "link set lo up", "link set eth0 up"):
            host.run(f"ip {line}")
        return host


class Cut:
    """Drops all packets between two groups of hosts, until `end`."""

    def __init__(self, one: Sequence[Host], other: Sequence[Host]) -> None:
        # A receiver and a sender.
        self._directions = [*itertools.product(one, other), *itertools.product(other, one)]
        self._change_rules("--append")

    def wait_for_effect(self) -> str:
        """Returns the proof."""
        return f"the cut has hit {wait_for('the cut to hit a packet', self._count_packets)} packets"

    def end(self) -> None:
        self._change_rules("--delete")
        self._directions = []

    def _change_rules(self, change: str) -> None:
        for receiver, sender in self._directions:
            receiver.run(f"iptables --wait {change} INPUT --source {sender.address} --jump DROP")

    def _count_packets(self) -> int:
        packets = 0
        for receiver, sender in self._directions:
            rule = rf"\[(\d+):\d+\] -A INPUT -s {re.escape(sender.address)}/32 "
            packets += sum(map(int, re.findall(rule, receiver.run("iptables-save --counters"))))
        return packets
