"""Lists the crates in the binary and the library of a release. Run from the root of the repository.

    crates.py FOLDER TRIPLE

Writes crates.txt, with the version and the licence of each crate, and licenses.txt, with the crates' licence files.
Crates that run only during the build are left out. A release for a system other than Linux has only the client.
"""

import collections
import json
import pathlib
import re
import subprocess
import sys
from typing import NamedTuple

LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|go|py)$)", re.IGNORECASE)


class Crate(NamedTuple):
    name: str
    version: str
    license: str
    folder: pathlib.Path


def main(folder: pathlib.Path, triple: str) -> None:
    crates = included_crates(triple)
    rows = [("CRATE", "VERSION", "LICENSE"), *(crate[:3] for crate in crates)]
    (folder / "crates.txt").write_text("".join(f"{name:32} {version:20} {terms}\n" for name, version, terms in rows))

    users = collections.defaultdict(list)
    for crate in crates:
        for text in license_texts(crate):
            users[text].append(f"{crate.name} {crate.version}")
    rule = "=" * 80
    sections = [f"{rule}\n{', '.join(names)}\n{rule}\n\n{text}\n" for text, names in users.items()]
    (folder / "licenses.txt").write_text("\n".join(sections), encoding="utf-8")


def included_crates(triple: str) -> list[Crate]:
    roots = ["--package=conclave-cli"]
    features = []
    if "-linux-" in triple:
        roots.append("--package=conclave-pkcs11")
        features.append("--features=conclave-cli/jemalloc")
    # `cargo metadata` unites the features of the whole workspace, so only `cargo tree` knows the crates of the binary.
    tree = cargo("tree", *roots, *features, f"--target={triple}", "--edges=normal,no-proc-macro", "--prefix=none")
    metadata = cargo("metadata", *features, "--format-version=1", f"--filter-platform={triple}")
    packages = {(package["name"], package["version"]): package for package in json.loads(metadata)["packages"]}
    crates = []
    for name, version in sorted(set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))):
        package = packages[name, version]
        if not package["license"]:
            sys.exit(f"the crate {name} {version} names no licence")
        crates.append(Crate(name, version, package["license"], pathlib.Path(package["manifest_path"]).parent))
    return crates


def license_texts(crate: Crate) -> list[str]:
    """Also searches the subfolders, because a crate with C code keeps the licence of that code there."""
    paths = [*crate.folder.glob("*"), *crate.folder.glob("*/*")]
    files = [path for path in paths if LICENSE_FILE.match(path.name) and path.is_file()]
    texts = sorted({file.read_text("utf-8", "replace").strip() for file in files})
    return texts or [f"These crates have no licence file of their own. Their manifests name: {crate.license}"]


def cargo(*arguments: str) -> str:
    common = ("--locked", "--quiet", "--color=never")
    return subprocess.check_output(["cargo", *arguments, *common], encoding="utf-8")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]), sys.argv[2])
