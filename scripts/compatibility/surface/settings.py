"""The facts of a node's configuration: each setting with an example, which `server --check` must accept."""

import json
import os
import re
import socket
import tomllib
from contextlib import ExitStack
from pathlib import Path

from compatibility.report import GateError
from compatibility.surface.facts import Facts
from lib.harness.client import Client, Json, encode
from lib.harness.processes import Outcome

# Settings by their dotted names. `[]` marks an array of tables.
Settings = dict[str, Json]

TYPES = {str: "string", int: "integer", bool: "boolean", float: "float", list: "array", dict: "table"}
BASE: Settings = {
    "data_dir": "data",
    "api.listen": "127.0.0.1:7400",
    "peer.listen": "127.0.0.1:7401",
    "tls.ca": "ca.pem",
    "tls.cert": "n1.pem",
    "tls.key": "n1.key",
}
# `server --check` opens these files, so the examples of the reference do not work. The check loads no PKCS#11 module.
FILES: Settings = {
    "tls.ca": "ca.pem",
    "tls.cert": "n1.pem",
    "tls.key": "n1.key",
    "join_token": "absent.token",
    "seal.pkcs11.module": "/bin/sh",
    "seal.pkcs11.pin_file": "pin",
    "audit.archive_to": "archive",
    "audit.syslog[].ca": "ca.pem",
    "audit.syslog[].cert": "n1.pem",
    "audit.syslog[].key": "n1.key",
    "xks.cert": "n1.pem",
    "xks.key": "n1.key",
    "seal.kms.ca": "ca.pem",
    "seal.kms.cert": "n1.pem",
    "seal.kms.key": "n1.key",
    "seal.file.key_file": "seal.key",
    "key_stores.main.module": "/bin/sh",
    "key_stores.partner.ca": "ca.pem",
    "key_stores.partner.cert": "n1.pem",
    "key_stores.partner.key": "n1.key",
}
# `server --check` may call another KMS and its source of credentials, so no example keeps its address, and none relies
# on a default address. The checker puts a closed port of its own in the place of this word.
CLOSED = "CLOSED_PORT"
ADDRESSES: Settings = {
    "seal.kms.endpoints": [f"https://{CLOSED}"],
    "seal.kms.endpoint": f"http://{CLOSED}",
    "key_stores.partner.endpoints": [f"https://{CLOSED}"],
}
SOURCES_WITH_ADDRESS = ("web-identity", "container", "instance-metadata")
KEY_ARN = "arn:aws:kms:root:123456789012:key/65f306a7-4500-461a-8b08-79658aa36d0c"
CONCLAVE_KMS: Settings = {
    "provider": "conclave",
    "key_arn": KEY_ARN,
    "endpoints": ADDRESSES["seal.kms.endpoints"],
    "domain_id": "a" * 32,
    "ca": "ca.pem",
    "cert": "n1.pem",
    "key": "n1.key",
}
AWS_KMS: Settings = {
    "provider": "aws",
    "key_arn": KEY_ARN,
    "endpoint": ADDRESSES["seal.kms.endpoint"],
    "credentials": {"source": "file", "path": "absent"},
}
# The values that the reference names only in prose.
FURTHER_EXAMPLES = [
    ("log.format", "json"),
    ("memory.secret_pages", "mlock"),
    ("seal.type", "pkcs11"),
    ("seal.pkcs11.iv", "token"),
    ("seal.type", "kms"),
    ("seal.kms.provider", "aws"),
    ("seal.previous_kms", AWS_KMS),
    ("seal.type", "file"),
    ("key_stores.cloud", AWS_KMS),
]
# The settings that a section needs. Of each inner dictionary, the section needs exactly one setting.
COMPANIONS: dict[str, list[Settings]] = {
    "seal.": [
        {"seal.pkcs11.module": "/bin/sh"},
        {"seal.pkcs11.token_label": "n1", "seal.pkcs11.token_serial": "01", "seal.pkcs11.slot": 0},
        {"seal.pkcs11.pin_env": "PIN", "seal.pkcs11.pin_file": "pin", "seal.pkcs11.pin_credential": "pin"},
    ],
    "key_stores.main.": [
        {"key_stores.main.module": "/bin/sh"},
        {"key_stores.main.token_label": "prod", "key_stores.main.token_serial": "01", "key_stores.main.slot": 1},
    ],
    "key_stores.partner.": [{f"key_stores.partner.{name}": value} for name, value in CONCLAVE_KMS.items()],
    "api.": [{"api.advertise": "127.0.0.1:7400"}],
    "peer.": [{"peer.advertise": "127.0.0.1:7401"}],
    "probe.": [{"probe.listen": "127.0.0.1:7402"}],
    "xks.": [{"xks.listen": "127.0.0.1:7444"}, {"xks.cert": "n1.pem"}, {"xks.key": "n1.key"}],
    "backup.": [{"backup.to": "backups"}],
    "audit.archive_to": [{"backup.to": "backups"}],
    "audit.local_gib": [{"audit.archive_to": "archive"}, {"backup.to": "backups"}],
    "audit.archive_expires_days": [{"audit.archive_to": "archive"}, {"backup.to": "backups"}],
    "audit.files[].": [{"audit.files[].name": "files"}, {"audit.files[].dir": "events"}],
    "audit.syslog[].": [
        {"audit.syslog[].name": "siem"},
        {"audit.syslog[].address": "127.0.0.1:6514"},
        {"audit.syslog[].ca": "ca.pem"},
    ],
    "audit.syslog[].cert": [{"audit.syslog[].key": "n1.key"}],
    "audit.syslog[].key": [{"audit.syslog[].cert": "n1.pem"}],
}


def read_reference(text: str) -> Facts:
    """The settings of docs/conclave.toml, also the commented-out settings. A fact is `NAME EXAMPLE = TYPE`."""
    examples = list(FURTHER_EXAMPLES)
    section = ""
    for line in text.splitlines():
        line = line.removeprefix("# ")
        if header := re.fullmatch(r"(\[\[?)([\w.]+)\]\]?", line):
            section = header[2] + ("[]." if header[1] == "[[" else ".")
        elif re.match(r"\w+ = ", line):
            examples += [(section + name, value) for name, value in tomllib.loads(line).items()]
    return {f"{name} {json.dumps(_localize(name, value))}": TYPES[type(value)] for name, value in examples}


def _localize(name: str, example: Json) -> Json:
    """Replaces the files and addresses that `server --check` would use."""
    if name != "seal.kms.credentials":
        return (FILES | ADDRESSES).get(name, example)
    local = {field: "absent" if field in ("path", "token_file") else value for field, value in example.items()}
    return local | ({"endpoint": f"http://{CLOSED}"} if example["source"] in SOURCES_WITH_ADDRESS else {})


class SettingsChecker:
    """Runs `server --check`, which binds no port and opens no data directory."""

    def __init__(self, stack: ExitStack, binary: Path, folder: Path) -> None:
        folder.mkdir(parents=True)
        # A socket that is bound and does not listen refuses every connection.
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        self._closed_address = f"127.0.0.1:{closed.getsockname()[1]}"
        self._outcomes: dict[str, Outcome] = {}
        self._client = Client(binary, folder, {"NO_PROXY": "127.0.0.1"})
        self._client.call("pki init --cluster compat --dir .")
        self._client.call("pki issue node n1 --dir . --host 127.0.0.1 --host n1.example.test")
        self._client.write("pin", "1234")
        self._client.write("seal.key", encode(os.urandom(32)))

    def compare(self, released: Facts) -> list[str]:
        if (outcome := self._check({})).code != 0:
            raise GateError(f"a minimal configuration is refused with {outcome}")
        breaks = []
        for fact, kind in sorted(released.items()):
            name, example = fact.split(" ", 1)
            if (outcome := self._check({name: json.loads(example)})).code != 0:
                breaks.append(f"{name} = {example} ({kind}) is refused with {outcome}")
            elif self._check({name: [[]]}).code == 0:
                breaks.append(f"{name} is ignored: the node accepts a value of no valid type")
        return breaks

    def _check(self, settings: Settings) -> Outcome:
        """Releases share most settings, so each configuration is checked once."""
        text = _to_toml(BASE | _companions(settings) | _kms_companions(settings) | settings)
        if text not in self._outcomes:
            self._client.write("conclave.toml", text.replace(CLOSED, self._closed_address))
            self._outcomes[text] = self._client.attempt("server --check --config conclave.toml")
        return self._outcomes[text]


def _companions(settings: Settings) -> Settings:
    companions: Settings = {}
    for prefix, needs in COMPANIONS.items():
        if any(name.startswith(prefix) for name in settings):
            companions.update(next(iter(need.items())) for need in needs if need.keys().isdisjoint(settings))
    return companions


def _kms_companions(settings: Settings) -> Settings:
    """The rest of [seal.kms], for the provider that has the given settings."""
    prefix = "seal.kms."
    given = {name.removeprefix(prefix): value for name, value in settings.items() if name.startswith(prefix)}
    if not given and settings.get("seal.type") != "kms":
        return {}
    is_aws = given.get("provider") == "aws" or not given.keys() <= CONCLAVE_KMS.keys()
    return {prefix + name: value for name, value in (AWS_KMS if is_aws else CONCLAVE_KMS).items()}


def _to_toml_value(value: Json) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{name} = {_to_toml_value(field)}" for name, field in value.items()) + "}"
    return json.dumps(value)


def _to_toml(settings: Settings) -> str:
    sections: dict[str, str] = {}
    for name, value in settings.items():
        section, _, key = name.rpartition(".")
        sections[section] = sections.get(section, "") + f"{key} = {_to_toml_value(value)}\n"
    text = sections.pop("")
    for section, body in sections.items():
        text += f"[[{section[:-2]}]]\n{body}" if section.endswith("[]") else f"[{section}]\n{body}"
    return text
