"""The facts of a node's configuration: each setting with an example, which `server --check` must accept."""

import json
import re
import tomllib
from pathlib import Path

from compatibility.harness.client import Client, Json
from compatibility.harness.processes import Outcome
from compatibility.report import GateError
from compatibility.surface.facts import Facts

# Settings by their dotted names. `[]` marks an array of tables.
Settings = dict[str, Json]

TYPES = {str: "string", int: "integer", bool: "boolean", float: "float", list: "array"}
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
    "audit.syslog[].ca": "ca.pem",
    "audit.syslog[].cert": "n1.pem",
    "audit.syslog[].key": "n1.key",
}
# The values that the reference names only in prose.
FURTHER_EXAMPLES = [
    ("log.format", "json"),
    ("memory.secret_pages", "mlock"),
    ("seal.type", "pkcs11"),
    ("seal.pkcs11.iv", "token"),
]
# The settings that a section needs. Of each inner dictionary, the section needs exactly one setting.
COMPANIONS: dict[str, list[Settings]] = {
    "seal.": [
        {"seal.pkcs11.module": "/bin/sh"},
        {"seal.pkcs11.token_label": "n1", "seal.pkcs11.token_serial": "01", "seal.pkcs11.slot": 0},
        {"seal.pkcs11.pin_env": "PIN", "seal.pkcs11.pin_file": "pin", "seal.pkcs11.pin_credential": "pin"},
    ],
    "api.": [{"api.advertise": "127.0.0.1:7400"}],
    "peer.": [{"peer.advertise": "127.0.0.1:7401"}],
    "probe.": [{"probe.listen": "127.0.0.1:7402"}],
    "backup.": [{"backup.to": "backups"}],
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
    return {f"{name} {json.dumps(FILES.get(name, value))}": TYPES[type(value)] for name, value in examples}


class SettingsChecker:
    """Runs `server --check`, which binds no port and opens no data directory."""

    def __init__(self, binary: Path, folder: Path) -> None:
        folder.mkdir(parents=True)
        self._client = Client(binary, folder)
        self._client.call("pki init --cluster compat --dir .")
        self._client.call("pki issue node n1 --dir . --host 127.0.0.1 --host n1.example.test")
        self._client.write("pin", "1234")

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
        self._client.write("conclave.toml", _to_toml(BASE | _companions(settings) | settings))
        return self._client.attempt("server --check --config conclave.toml")


def _companions(settings: Settings) -> Settings:
    companions: Settings = {}
    for prefix, needs in COMPANIONS.items():
        if any(name.startswith(prefix) for name in settings):
            companions.update(next(iter(need.items())) for need in needs if need.keys().isdisjoint(settings))
    return companions


def _to_toml(settings: Settings) -> str:
    sections: dict[str, str] = {}
    for name, value in settings.items():
        section, _, key = name.rpartition(".")
        sections[section] = sections.get(section, "") + f"{key} = {json.dumps(value)}\n"
    text = sections.pop("")
    for section, body in sections.items():
        text += f"[[{section[:-2]}]]\n{body}" if section.endswith("[]") else f"[{section}]\n{body}"
    return text
