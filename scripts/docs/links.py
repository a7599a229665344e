"""Finds the links and the anchors of Markdown and HTML pages."""

import collections
import dataclasses
import functools
import html
import os
import pathlib
import re
import urllib.parse
from collections.abc import Iterator

FENCED_CODE = re.compile(r"^[ >]*(`{3,}|~{3,})[^`\n]*\n.*?^[ >]*\1 *$", re.DOTALL | re.MULTILINE)
COMMENT_OR_CODE_SPAN = re.compile(r"<!--.*?-->|(`+)(?!`)(?:[^\n]|\n(?!\n))+?(?<!`)\1(?!`)", re.DOTALL)
HTML_LINK = re.compile(r'<\w+ [^>]*?(?:href|src)="([^"]+)"')
LINK = re.compile(
    rf"""\]\(\s*<?([^\s)>]+)>?(?:\s+"[^"]*")?\s*\)|^ {{0,3}}\[[^\]^]+\]: +(\S+)|{HTML_LINK.pattern}""", re.MULTILINE
)
HEADING = re.compile(r"^#{1,6} +(.*?)[ #]*$", re.MULTILINE)
EXPLICIT_ANCHOR = re.compile(r'<\w+ [^>]*?\b(?:id|name)="([^"]+)"')
# What a browser loads without a click.
REMOTE_RESOURCE = re.compile(r'<(?:link [^>]*?href|\w+ [^>]*?src)="((?:\w+:)?//[^"]+)"')
PAGE_SUFFIXES = (".md", ".html")


@dataclasses.dataclass(frozen=True)
class Link:
    line: int
    target: pathlib.Path
    anchor: str


def blank(pattern: re.Pattern[str], text: str) -> str:
    """Removes the matches of `pattern`, and keeps the line numbers."""
    return pattern.sub(lambda found: "\n" * found[0].count("\n"), text)


@functools.cache
def anchors(file: pathlib.Path) -> set[str]:
    """The anchors of a page. Those of Markdown headings are spelled as GitHub does."""
    if file.suffix == ".html":
        return set(EXPLICIT_ANCHOR.findall(file.read_text()))
    text = blank(FENCED_CODE, file.read_text())
    names = set(EXPLICIT_ANCHOR.findall(text))
    counts: collections.Counter[str] = collections.Counter()
    for heading in HEADING.findall(text):
        title = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading)
        name = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        names.add(f"{name}-{counts[name]}" if counts[name] else name)
        counts[name] += 1
    return names


def resolve(file: pathlib.Path, address: str, line: int = 0) -> Link | None:
    """Where an address in `file` leads, or None for another site. A leading slash means the repository."""
    url = urllib.parse.urlsplit(html.unescape(address))
    if url.scheme or url.netloc:
        return None
    path = urllib.parse.unquote(url.path) or file.name
    target = path[1:] if path.startswith("/") else file.parent / path
    return Link(line, pathlib.Path(os.path.normpath(target)), urllib.parse.unquote(url.fragment))


def links(file: pathlib.Path, text: str) -> Iterator[Link]:
    """The relative links and images of a page."""
    pattern = HTML_LINK
    if file.suffix == ".md":
        pattern = LINK
        text = blank(COMMENT_OR_CODE_SPAN, blank(FENCED_CODE, text))
    for found in pattern.finditer(text):
        if link := resolve(file, found[found.lastindex or 0], text.count("\n", 0, found.start()) + 1):
            yield link


def check_link(file: pathlib.Path, link: Link, existing: set[pathlib.Path]) -> Iterator[str]:
    if link.target not in existing:
        yield f"{file}:{link.line}: {link.target} does not exist"
    elif link.anchor and link.target.suffix in PAGE_SUFFIXES and link.anchor not in anchors(link.target):
        yield f"{file}:{link.line}: {link.target} has no heading #{link.anchor}"


def check_installed(directory: pathlib.Path) -> Iterator[str]:
    """The faults of the pages below `directory`, which must need nothing outside of it."""
    existing = set(directory.rglob("*"))
    pages = sorted(file for file in existing if file.suffix in PAGE_SUFFIXES)
    if not pages:
        yield f"{directory} has no pages"
    for page in pages:
        text = page.read_text()
        for link in links(page, text):
            yield from check_link(page, link, existing)
        for address in REMOTE_RESOURCE.findall(text) if page.suffix == ".html" else ():
            yield f"{page}: {address} needs a network"
