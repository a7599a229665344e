"""Finds the places where a rendered Markdown page differs from what its source suggests.

Markdown has no syntax errors: a renderer silently hides, drops or regroups what it does not understand.
So the checks read the HTML of cmark-gfm, whose elements name their lines in the source.
"""

import dataclasses
import html.parser
import pathlib
import re
import sys

import cmarkgfm  # type: ignore[import-not-found]

OPTIONS = cmarkgfm.Options.CMARK_OPT_UNSAFE | cmarkgfm.Options.CMARK_OPT_SOURCEPOS
# A browser shows nothing for any other tag, such as the placeholder <name>.
KNOWN_TAG = re.compile(
    "h[1-6]|p|blockquote|hr|br|ul|ol|li|pre|code|table|thead|tbody|tr|th|td|a|img|em|strong|del|sub|sup|details|summary"
)
# Markup that remains in the visible text was not understood.
LEFTOVERS = {
    "a comment is shown as text": re.compile(r"<!--|-->"),
    "a table is shown as text": re.compile(r"^\||-{3,} *\|", re.MULTILINE),
    "a list item is shown as text": re.compile(r"\n *(?:[-*]|\d+\.) "),
    "a fence or a code span is shown as text": re.compile(r"`|~~~"),
    "a link, a heading or bold type is shown as text": re.compile(r"\]\(|\*\*|\n *#+ "),
}
FENCE = re.compile(r"[ >]*(?:(?:[-*]|\d+\.) +)?(`{3,}|~{3,})")
ITEM_NUMBER = re.compile(r"[ >]*(\d+)[.)]")
CELL_BORDER = re.compile(r"(?<!\\)\|")


@dataclasses.dataclass(frozen=True)
class Problem:
    line: int
    text: str


class Page(html.parser.HTMLParser):
    """Collects the problems of one page while it reads the page's HTML."""

    def __init__(self, source: str) -> None:
        super().__init__()
        self.lines = source.split("\n")
        self.problems: list[Problem] = []
        # The first source line of the latest block.
        self.line = 1
        self.in_code = False
        self.columns = 0
        # The number of items so far, for each open numbered list; None for a list with bullets.
        self.item_counts: list[int | None] = []

    def report(self, text: str) -> None:
        self.problems.append(Problem(self.line, text))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if not KNOWN_TAG.fullmatch(tag):
            self.report(f"<{tag}> is taken for HTML, and is not shown; put it into a code span")
        if tag == "code":
            self.in_code = True
        if tag in ("ol", "ul"):
            self.item_counts.append(0 if tag == "ol" else None)
        position = re.fullmatch(r"(\d+):\d+-(\d+):\d+", dict(attrs).get("data-sourcepos") or "")
        if not position or tag in ("th", "td"):
            return
        self.line = int(position[1])
        match tag:
            case "pre":
                self.check_fence(self.lines[self.line - 1 : int(position[2])])
            case "table":
                self.columns = 0
            case "tr":
                self.check_row()
            case "li":
                self.check_item()

    def handle_endtag(self, tag: str) -> None:
        if tag == "code":
            self.in_code = False
        if tag in ("ol", "ul"):
            self.item_counts.pop()

    def handle_comment(self, data: str) -> None:
        if "data-sourcepos" in data or "<!--" in data:
            self.report("a comment after this line stays open, and hides text; indent all its lines alike")

    def handle_data(self, data: str) -> None:
        if self.in_code:
            return
        for text, pattern in LEFTOVERS.items():
            if pattern.search(data):
                self.report(f"{text}: {data.strip()[:60]!r}")

    def check_fence(self, block: list[str]) -> None:
        opening = FENCE.match(block[0])
        if not opening:
            self.report("indented text is shown as code; indent it less, or use a fence")
            return
        fences = [line.strip(" >") for line in block[1:] if line.lstrip(" >").startswith(opening[1])]
        if fences != [opening[1]]:
            self.report("the fence is not closed; close it, and indent all its lines alike")

    def check_row(self) -> None:
        row = self.lines[self.line - 1].strip(" >")
        if not self.columns:
            # cmark-gfm gives a header the position of the paragraph that it interrupts.
            following = (line.strip(" >") for line in self.lines[self.line - 1 :])
            row = next((line for line in following if CELL_BORDER.search(line)), row)
        cells = len(CELL_BORDER.split(row.removeprefix("|").removesuffix("|")))
        self.columns = self.columns or cells
        if not CELL_BORDER.search(row):
            self.report("text is shown as a table row; put an empty line after the table")
        elif cells != self.columns:
            self.report(f"the row has {cells} cells, and the header {self.columns}; write \\| for a bar in a cell")

    def check_item(self) -> None:
        count = self.item_counts[-1]
        if count is None:
            return
        self.item_counts[-1] = count + 1
        number = ITEM_NUMBER.match(self.lines[self.line - 1])
        if number and int(number[1]) != count + 1:
            self.report(f"step {number[1]} is item {count + 1} of its list; indent what stands between the steps")
            self.item_counts[-1] = int(number[1])


def find_problems(source: str) -> list[Problem]:
    rendered = cmarkgfm.markdown_to_html_with_extensions(source, OPTIONS, ["table", "strikethrough", "autolink"])
    page = Page(source)
    page.feed(rendered)
    # The end of the page closes an open comment, as in a browser. This last block then appears inside of it.
    page.feed("<p data-sourcepos><!-- -->")
    page.close()
    return page.problems


def main(files: list[str]) -> int:
    if not files:
        sys.exit("there are no pages to check")
    status = 0
    for file in files:
        for problem in find_problems(pathlib.Path(file).read_text()):
            print(f"{file}:{problem.line}: {problem.text}", file=sys.stderr)
            status = 1
    print(f"Rendered {len(files)} pages.")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
