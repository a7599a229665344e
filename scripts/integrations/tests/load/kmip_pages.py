"""Loads all stored keys as Percona's library does: Locate in pages of 16, and a Get for each key.

Two parents of one node have an agent each, and take turns. A change before each run makes the agent search again.
Fails if a key of the larger parent costs more than 1.2 times as much.
"""

import argparse
import json
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from integrations import sandbox
from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import Server, listens
from integrations.tests.kmip.agent import PORT, tls_context
from integrations.tests.load.kmip import Connection

from lib.harness import kmip
from lib.harness.benchmark import two_sizes
from lib.harness.tls import create_certificate

PAGE_LEN = 16
RATIO_MAX = 1.2
CREATORS = 16
LOCATE = 0x08
ADD_ATTRIBUTE = 0x0D
MAXIMUM_ITEMS = 0x42004F
OFFSET_ITEMS = 0x4200D4
FILES = "--kmip-tls-cert kmip-server.pem --kmip-tls-key kmip-server.key --kmip-client kmip-client.pem"


class Keyring(Connection):
    def call(self, request: bytes) -> list[str]:
        """Returns the ids in the response."""
        self.send(request)
        values = list(kmip.decode_values(self.read(int.from_bytes(self.read(kmip.HEADER_BYTES)[4:]))))
        assert (kmip.RESULT_STATUS, bytes(4)) in values, values
        return [value.decode() for tag, value in values if tag == kmip.UNIQUE_IDENTIFIER]

    def locate(self, offset: int) -> list[str]:
        page = kmip.encode_integer(MAXIMUM_ITEMS, PAGE_LEN) + kmip.encode_integer(OFFSET_ITEMS, offset)
        is_key = kmip.encode_attribute("Object Type", kmip.encode_enumeration(kmip.ATTRIBUTE_VALUE, kmip.SYMMETRIC_KEY))
        return self.call(kmip.encode_request(LOCATE, page, is_key, minor=4))


def launch() -> None:
    parser = argparse.ArgumentParser(prog="scripts/benchmarks/kmip-pages", description=__doc__)
    parser.add_argument("--keys", type=two_sizes, default=[1_000, 10_000], metavar="SMALL,LARGE")
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=5, help="runs for each median; default: 5")
    sandbox.run_benchmark(__spec__.name, vars(parser.parse_args()))


def main() -> None:
    settings = json.loads(Path("settings.json").read_text())
    statement = {"Effect": "Allow", "Action": kmip.ACTIONS, "Resource": "*"}
    principal = Cluster("--nodes 1").create_principal("kmip", statements=statement)
    create_certificate("kmip-server")
    create_certificate("kmip-client")
    sizes = dict(enumerate(settings["keys"], PORT))
    for port, size in sizes.items():
        fill_parent(port, size, principal)
    rounds = [[load(port, size) for port, size in sizes.items()] for _ in range(settings["rounds"])]

    small, large = settings["keys"]
    print(f"| stored keys | {small:,}, ms | {large:,}, ms | ratio |\n|---|---:|---:|---:|")
    ratios = []
    for name in rounds[0][0]:
        few, many = (statistics.median(runs[side][name] for runs in rounds) for side in (0, 1))
        ratios.append(many / few)
        print(f"| {name} | {few:,.0f} | {many:,.0f} | {ratios[-1]:.1f} |")
    if max(ratios) > RATIO_MAX * large / small:
        sys.exit(f"Beyond the limit of {RATIO_MAX * large / small:.1f}")


def fill_parent(port: int, size: int, principal: dict[str, str]) -> None:
    command = f"conclave agent --kmip-listen 127.0.0.1:{port} --kmip-key {conclave('key create')['key_id']} {FILES}"
    Server(f"agent-{port}", command, principal).wait_until(lambda: listens(port))

    def create_share(creator: int) -> None:
        with closing(Keyring(port, tls_context())) as keyring:
            for _ in range(creator, size, CREATORS):
                keyring.call(kmip.encode_create())

    with ThreadPoolExecutor(CREATORS) as threads:
        list(threads.map(create_share, range(CREATORS)))


def load(port: int, size: int) -> dict[str, float]:
    with closing(Keyring(port, tls_context())) as keyring:
        began = time.monotonic()
        ids: list[str] = []
        while page := keyring.locate(len(ids)):
            ids += page
        times_ms = {f"Locate in pages of {PAGE_LEN}": 1000 * (time.monotonic() - began)}
        assert len(ids) == len(set(ids)) == size
        for uid in ids:
            assert keyring.call(kmip.encode_get(uid)) == [uid]
        times_ms["with a Get for each"] = 1000 * (time.monotonic() - began)
        change = kmip.encode_attribute("x-loaded", kmip.encode_text(kmip.ATTRIBUTE_VALUE, "yes"))
        keyring.call(kmip.encode_request(ADD_ATTRIBUTE, kmip.encode_text(kmip.UNIQUE_IDENTIFIER, ids[0]), change))
    return times_ms


if __name__ == "__main__":
    launch()
