"""The folder of a frozen release."""

from dataclasses import dataclass
from pathlib import Path

from compatibility.surface.facts import Facts, read_facts, write_facts

ROOT = Path(__file__).resolve().parents[2]
RELEASES = ROOT / "crates/cli/tests/releases"
CHART = "scripts/packaging/helm/conclave"

NOTE = """\
# Release {name}

`scripts/compatibility/gate add` generated this folder with the binary of commit {commit}.
Never edit the files; see [compatibility](../../../../../docs/compatibility.md).

- `surface/` has the public names and types, one fact a line, and the chart's default values.
- `examples/` has Rust programs and values files for the chart, as a user of this release would write them.
- `fixture.tar.xz` has the data directories, HSM tokens, CAs and operator shares of two linked domains, a backup,
  audit exports, ciphertexts and credentials.
  The `manifest.json` of each domain has the requests that each check sends, with the responses of this release.

**All keys, shares and secrets in the fixture are throw-away test keys.** They are public and protect nothing.
"""


@dataclass(frozen=True)
class Release:
    folder: Path

    @property
    def name(self) -> str:
        return self.folder.name

    @property
    def fixture(self) -> Path:
        return self.folder / "fixture.tar.xz"

    @property
    def examples(self) -> Path:
        """The folder with what a user of the release has written: Rust programs, and values files for the chart."""
        return self.folder / "examples"

    @property
    def chart_defaults(self) -> Path:
        return self.folder / "surface/values.yaml"

    def list_examples(self, suffix: str) -> list[Path]:
        return sorted(self.examples.glob(f"*{suffix}"))

    def has(self, part: str) -> bool:
        return self._facts_file(part).exists()

    def read(self, part: str) -> Facts:
        return read_facts(self._facts_file(part))

    def write(self, part: str, facts: Facts) -> None:
        (self.folder / "surface").mkdir(parents=True, exist_ok=True)
        write_facts(self._facts_file(part), facts)

    def write_note(self, commit: str) -> None:
        (self.folder / "README.md").write_text(NOTE.format(name=self.name, commit=commit))

    def _facts_file(self, part: str) -> Path:
        return self.folder / "surface" / f"{part}.txt"


def list_releases() -> list[Release]:
    return [Release(folder) for folder in sorted(RELEASES.glob("*")) if folder.is_dir()]
