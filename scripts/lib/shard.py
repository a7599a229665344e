"""Splits a long check into pieces. With CONCLAVE_SHARD=K/N, a check runs every Nth of its items, from the Kth on."""

import os
import re
import sys
from collections.abc import Sequence
from typing import TypeVar

Item = TypeVar("Item")


def select_shard(items: Sequence[Item]) -> list[Item]:
    text = os.environ.get("CONCLAVE_SHARD")
    if not text:
        return list(items)
    found = re.fullmatch(r"([1-9][0-9]{0,3})/([1-9][0-9]{0,3})", text)
    if not found or not int(found[1]) <= int(found[2]) <= len(items):
        sys.exit(f"CONCLAVE_SHARD must be K/N, with 1 <= K <= N <= {len(items)}, not {text}")
    selected = list(items[int(found[1]) - 1 :: int(found[2])])
    print(f"CONCLAVE_SHARD={text} selects {len(selected)} of {len(items)}.", file=sys.stderr)
    return selected


if __name__ == "__main__":
    print(*select_shard(sys.argv[1:]), sep="\n")
