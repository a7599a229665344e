"""Copies the manual out of the repository, as Markdown and as a book. scripts/docs/book runs this file.

A copy has no source tree around it, so its links are rewritten: a link to a page follows the page to its new place,
and a link to a source file becomes text that names the file. The pages that the index lists under "Internals" count
as source files. The hints for tests are left out.
"""

import dataclasses
import html
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from links import COMMENT_OR_CODE_SPAN, FENCED_CODE, HTML_LINK, resolve

DOCS = Path("docs")
INDEX = DOCS / "README.md"
# The pages outside docs/, and their places in a copy. The index has the name README.md there.
OUTER_PAGES = {
    Path("README.md"): Path("overview.md"),
    Path("CHANGELOG.md"): Path("CHANGELOG.md"),
}
# The part of the index whose pages stay in the source tree.
INTERNALS = "Internals"
# A browser would download these files. The book shows those that the index lists as pages, which the search covers.
SAMPLE_LANGUAGES = {".toml": "toml", ".yml": "yaml", ".yaml": "yaml"}
INDEX_LINE = re.compile(
    r"^## (?P<part>.+)|^### (?P<group>.+)|^- \[(?P<title>.+?)\]\((?P<address>[^)#]+)\)", re.MULTILINE
)
# Matched against text whose code is masked, so a bracket in a code span does not count.
INLINE_LINK = re.compile(r"(?P<image>!?)\[(?P<text>(?:[^\[\]]|\[[^\[\]]*\])*)\]\((?P<address>[^\s)]+)\)")
DIAGRAM = re.compile(r"^```mermaid\n(.*?)^```$", re.DOTALL | re.MULTILINE)
MERMAID = Path("mermaid.min.js")


class ManualError(Exception):
    """The pages cannot form a book."""


@dataclasses.dataclass(frozen=True)
class Chapter:
    # The headings above the chapter's line in the index. The group is empty before the part's first subheading.
    part: str
    group: str
    title: str
    file: Path

    @property
    def section(self) -> str:
        """The heading in the navigation, which has only one level of them."""
        return f"{self.part}: {self.group}" if self.group else self.part


class Manual:
    """The files of the manual. All paths are relative to the repository, or to the copy."""

    def __init__(self, repository: Path) -> None:
        self.repository = repository
        files = (file.relative_to(repository) for file in sorted((repository / DOCS).rglob("*")) if file.is_file())
        self.places = {file: file.relative_to(DOCS) for file in files if not is_litter(file)} | OUTER_PAGES
        listed = self.read_index()
        self.chapters = [chapter for chapter in listed if chapter.part != INTERNALS]
        for chapter in listed:
            if chapter.part == INTERNALS:
                self.places.pop(chapter.file, None)
        for chapter in self.chapters:
            self.places.setdefault(chapter.file, chapter.file)
        self.samples = {chapter.file for chapter in self.chapters if chapter.file.suffix in SAMPLE_LANGUAGES}

    def read(self, file: Path) -> str:
        return (self.repository / file).read_text(encoding="utf-8")

    def read_index(self) -> list[Chapter]:
        chapters: dict[Path, Chapter] = {}
        part = group = ""
        for line in INDEX_LINE.finditer(self.read(INDEX)):
            if line["part"]:
                part = line["part"]
                group = ""
            elif line["group"]:
                group = line["group"]
            elif part and (link := resolve(INDEX, line["address"])):
                if not (self.repository / link.target).is_file():
                    raise ManualError(f"{INDEX} lists {link.target}, which is not a file")
                if link.target in chapters:
                    raise ManualError(f"{INDEX} lists {link.target} twice")
                chapters[link.target] = Chapter(part, group, line["title"], link.target)
        omitted = [str(file) for file in self.places if file.suffix == ".md" and file not in (INDEX, *chapters)]
        if omitted:
            raise ManualError(f"{INDEX} needs a line `- [Title](path.md): what it covers` for {', '.join(omitted)}")
        return list(chapters.values())

    def page_in_book(self, file: Path) -> Path:
        place = self.places[file]
        return place.with_name(f"{place.name}.md") if file in self.samples else place

    def summary(self) -> str:
        """The navigation, in the form of mdBook's SUMMARY.md."""
        lines = ["# Summary", "", f"[Contents]({self.places[INDEX]})"]
        section = ""
        for chapter in self.chapters:
            page = self.page_in_book(chapter.file)
            if page.suffix != ".md":
                continue
            if chapter.section != section:
                section = chapter.section
                lines += ["", f"# {section}", ""]
            lines.append(f"- [{chapter.title}]({page})")
        return "\n".join(lines) + "\n"

    def relocate(self, page: Path, address: str, *, for_book: bool) -> str | None:
        """The address in the copy of `page`, or None if the target stays behind in the repository."""
        link = resolve(page, address)
        if not link or address.startswith("#"):
            return address
        if link.target not in self.places:
            return None
        place = self.page_in_book(link.target) if for_book else self.places[link.target]
        return os.path.relpath(place, self.places[page].parent) + (f"#{link.anchor}" if link.anchor else "")

    def name_source(self, page: Path, text: str, address: str, *, for_book: bool) -> str:
        """The text that replaces a link to a source file."""
        link = resolve(page, address)
        if not link or not (self.repository / link.target).exists():
            raise ManualError(f"{page} links to {address}, which does not exist")
        if text.strip("`/") == str(link.target):
            return text
        place = f"{link.target}#{link.anchor}" if link.anchor else link.target
        if for_book:
            return f'<abbr title="In the source tree: {place}">{text}</abbr>'
        return f"{text} (`{place}`)"

    def convert(self, page: Path, *, for_book: bool) -> str:
        text = without_comments(self.read(page))
        # From the end, so that a replacement moves no link that is still to come.
        for found in reversed(list(INLINE_LINK.finditer(mask_code(text)))):
            label = text[found.start("text") : found.end("text")]
            if address := self.relocate(page, found["address"], for_book=for_book):
                replacement = f"{found['image']}[{label}]({address})"
            else:
                replacement = self.name_source(page, label, found["address"], for_book=for_book)
            text = text[: found.start()] + replacement + text[found.end() :]
        for found in reversed(list(HTML_LINK.finditer(mask_code(text)))):
            address = self.relocate(page, found[1], for_book=for_book) or found[1]
            text = text[: found.start(1)] + address + text[found.end(1) :]
        return with_diagrams(text, self.places[page]) if for_book else text

    def write_pages(self, directory: Path, *, for_book: bool) -> None:
        for file, place in self.places.items():
            (directory / place).parent.mkdir(parents=True, exist_ok=True)
            if file.suffix == ".md":
                (directory / place).write_text(self.convert(file, for_book=for_book), encoding="utf-8")
            else:
                shutil.copyfile(self.repository / file, directory / place)

    def write_book_source(self, directory: Path) -> None:
        self.write_pages(directory, for_book=True)
        for chapter in self.chapters:
            if chapter.file in self.samples:
                name = chapter.file.name
                block = f"````{SAMPLE_LANGUAGES[chapter.file.suffix]}\n{self.read(chapter.file)}````"
                page = f"# {chapter.title}\n\nThis is the file [`{name}`]({name}).\n\n{block}\n"
                (directory / self.page_in_book(chapter.file)).write_text(page, encoding="utf-8")
        (directory / "SUMMARY.md").write_text(self.summary(), encoding="utf-8")


def is_litter(file: Path) -> bool:
    """An editor's hidden files and the caches of the Python examples must not reach a package."""
    return any(name.startswith(".") or name == "__pycache__" for name in file.parts)


def mask(found: re.Match[str]) -> str:
    return "x" * len(found[0])


def mask_code(text: str) -> str:
    """Overwrites code and comments with letters, and keeps all positions."""
    return COMMENT_OR_CODE_SPAN.sub(mask, FENCED_CODE.sub(mask, text))


def without_comments(text: str) -> str:
    for found in reversed(list(COMMENT_OR_CODE_SPAN.finditer(FENCED_CODE.sub(mask, text)))):
        if found[0].startswith("<!--"):
            text = text[: found.start()] + text[found.end() :]
    return text


def with_diagrams(text: str, place: Path) -> str:
    """Lets Mermaid draw the diagrams. The library is large, so only pages with a diagram load it."""
    text, count = DIAGRAM.subn(lambda found: f'<pre class="mermaid">{html.escape(found[1])}</pre>', text)
    return f'{text}\n<script src="{os.path.relpath(MERMAID, place.parent)}"></script>\n' if count else text


def build(mdbook: Path, mermaid: Path, out: Path) -> None:
    if out.exists():
        raise ManualError(f"{out} exists already; name a new directory")
    scripts = Path(__file__).resolve().parent
    manual = Manual(scripts.parents[1])
    with tempfile.TemporaryDirectory() as work:
        shutil.copytree(scripts / "mdbook", work, dirs_exist_ok=True, copy_function=shutil.copyfile)
        manual.write_book_source(Path(work, "src"))
        shutil.copyfile(mermaid, Path(work, "src", MERMAID))
        # An empty environment, because variables override mdBook's settings.
        run = subprocess.run(
            [mdbook, "build", work], env={"MDBOOK_LOG": "warn"}, stderr=subprocess.PIPE, text=True, check=False
        )
        # mdBook only warns about HTML that hides text.
        if run.returncode != 0 or run.stderr:
            raise ManualError(f"mdBook reports:\n{run.stderr}")
        Path(work, "book", ".nojekyll").unlink()
        manual.write_pages(out, for_book=False)
        shutil.move(Path(work, "book"), out / "book")


if __name__ == "__main__":
    try:
        build(*map(Path, sys.argv[1:]))
    except ManualError as error:
        sys.exit(f"error: {error}")
