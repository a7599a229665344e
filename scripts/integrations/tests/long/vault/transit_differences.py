"""Sends the same requests to OpenBao and to the agent, and compares the differences with the compatibility page.

The page lists a difference in a comment beside its description: `<!-- differs: CASE=STATUS CASE:FIELD -->`.
STATUS is Conclave's status, if OpenBao has another status. Otherwise FIELD is a field of the body that differs.
`*` in CASE:FIELD stands for any text.
"""

import re
from base64 import b64decode
from fnmatch import fnmatchcase

from cryptography.hazmat.primitives.serialization import load_pem_public_key
from integrations.harness.cluster import Cluster
from integrations.harness.processes import REPOSITORY, ok
from integrations.harness.transit import start_transit_agent, start_transit_server
from integrations.tests.support.transit_requests import record

NEEDS = ["bao"]
PAGE = "docs/transit-compatibility.md"
ABSENT = "(absent)"


def main():
    Cluster("--nodes 1")
    reference = record(start_transit_server()[1])
    noise = find_differences(reference, record(start_transit_server(port=8300)[1]))
    assert not noise, f"two OpenBao servers differ, so a random value is not masked: {noise}"

    differences = find_differences(reference, record(start_transit_agent()))
    listed = " ".join(re.findall(r"<!-- differs: (.*?) -->", (REPOSITORY / PAGE).read_text())).split()
    problems = [
        f"not listed: {name}\n{details}"
        for name, details in differences.items()
        if not any(covers(entry, name) for entry in listed)
    ]
    problems += [f"listed, but gone: {entry}" for entry in listed if not any(covers(entry, n) for n in differences)]
    assert not problems, "\n".join([f"{PAGE} is out of date:", *problems])
    statuses = sum("=" in name for name in differences)
    ok(f"{statuses} of {len(reference.responses)} requests get another status, and the page lists every difference")


def covers(entry, difference):
    return entry == difference if "=" in difference else fnmatchcase(difference, entry)


def find_differences(reference, candidate):
    """Returns the name and a description of each difference."""
    differences = {}
    for case, expected in reference.responses.items():
        actual = candidate.responses[case]
        if expected.status != actual.status:
            found = {f"{case}={actual.status}": (f"{expected.status} {expected.body}", actual.body)}
        else:
            fields = compare(case, "", comparable(expected), comparable(actual))
            found = {f"{case}:{field}": values for field, *values in fields}
        for name, values in found.items():
            lines = (reference.requests[case], f"OpenBao:  {values[0]}", f"Conclave: {values[1]}")
            differences[name] = "\n".join(f"    {line[:240]}" for line in lines)
    return differences


def comparable(response):
    return response.json() | {"content-type": response.headers.get_content_type()} if response.body else {}


def compare(case, path, expected, actual):
    """Yields the path and both values of each field that differs."""
    if isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        expected, actual = dict(enumerate(expected)), dict(enumerate(actual))
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in expected | actual:
            yield from compare(case, f"{path}.{key}".lstrip("."), expected.get(key, ABSENT), actual.get(key, ABSENT))
    elif type(expected) is not type(actual) or mask(case, path, expected) != mask(case, path, actual):
        # Another message gets a name of its own, so that an entry for the wording cannot hide a missing error.
        is_message = re.search(r"(^errors\.\d+|^warnings\.\d+|\.error)$", path)
        are_texts = all(isinstance(value, str) and value not in ("", ABSENT) for value in (expected, actual))
        yield "wording" if is_message and are_texts else path, expected, actual


def mask(case, path, value):
    """Reduces a random value or a time to its form."""
    field = path.rpartition(".")[2]
    if isinstance(value, int) and (re.fullmatch(r"data\.keys\.\d+", path) or "_time" in field):
        return len(str(value))
    if not isinstance(value, str) or value in ("", ABSENT):
        return value
    if field in ("ciphertext", "signature", "hmac"):
        return re.sub(r"(?<=:)[\w+/=-]+$", "…", value)
    if field == "public_key" and value.startswith("-----"):
        key = load_pem_public_key(value.encode())
        return type(key), getattr(key, "key_size", None)
    if field in ("public_key", "random_bytes") or (field == "plaintext" and case.startswith("datakey")):
        return len(b64decode(value))
    if field.endswith("_time"):
        return re.sub(r"^\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)$", "…", value)
    is_id = re.fullmatch(r"(request_|cluster_)?id|cluster_name|accessor|(client_)?token", field)
    return "…" if is_id or case in ("export", "export-wrapped", "backup") else value
