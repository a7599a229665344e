"""The copies of the manual keep every link alive, and the check of a copy finds each kind of dead link."""

import pathlib
import tempfile
import unittest

import book
import links

# Not spelled out in paths, which check-links would look for in the real repository.
DOCS = book.DOCS
INDEX = """# Manual

## Start

- [Overview](../README.md): what it is
- [Changes](../CHANGELOG.md): what is new

## Run

- [Back up](tasks/backup.md): how, and [when](tasks/backup.md#schedule)

### Files

- [Settings](node.toml): all of them

## Internals

- [Faults](../jepsen/README.md): the harness

### Design

- [Storage](storage.md): the log
"""
GUIDE = """# Back up

See [the start](../../README.md#try-it), [settings](../node.toml) and [`a[0]`](../../src/job.rs).
<!-- for the test: $ echo
  [hidden](nowhere.md) -->

```sh
echo '[kept](nowhere.md) <!-- kept -->'
```

## Schedule

The [design](../storage.md#log) has the reasons.

```mermaid
a --> b["x<br>y"]
```
"""
FILES = {
    "README.md": '# Overview\n\n<img src="docs/picture.png">\n\n## Try it\n\n[Index](docs/README.md)\n',
    "CHANGELOG.md": "# Changes\n",
    "jepsen/README.md": "# Faults\n",
    "src/job.rs": "",
    "docs/README.md": INDEX,
    f"{DOCS}/tasks/backup.md": GUIDE,
    f"{DOCS}/storage.md": "# Storage\n\n## Log\n",
    "docs/node.toml": "port = 1\n",
    "docs/picture.png": "",
}


class Copies(unittest.TestCase):
    def write(self, files):
        root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        return root

    def test_the_navigation_follows_the_index(self):
        self.assertEqual(
            book.Manual(self.write(FILES)).summary(),
            "# Summary\n\n[Contents](README.md)\n\n# Start\n\n- [Overview](overview.md)\n- [Changes](CHANGELOG.md)\n\n"
            "# Run\n\n- [Back up](tasks/backup.md)\n\n# Run: Files\n\n- [Settings](node.toml.md)\n",
        )

    def test_a_wrong_index_or_a_link_to_nothing_is_refused(self):
        for change, message in [
            ({f"{DOCS}/tasks/new.md": "# New\n"}, f"needs a line .* for {DOCS}/tasks/new.md"),
            ({"docs/README.md": INDEX + "- [Again](tasks/backup.md)\n"}, f"lists {DOCS}/tasks/backup.md twice"),
            ({"docs/README.md": INDEX + "- [Gone](gone.md)\n"}, f"lists {DOCS}/gone.md, which is not a file"),
            ({"CHANGELOG.md": "[gone](src/gone.rs)\n"}, "CHANGELOG.md links to src/gone.rs"),
        ]:
            with self.subTest(message), self.assertRaisesRegex(book.ManualError, message):
                book.Manual(self.write(FILES | change)).write_pages(self.write({}), for_book=False)

    def test_the_markdown_copy_has_no_dead_link_and_no_hint_and_keeps_its_code(self):
        copy = self.write({})
        book.Manual(self.write(FILES)).write_pages(copy, for_book=False)
        self.assertEqual(list(links.check_installed(copy)), [])
        guide = (copy / "tasks/backup.md").read_text()
        self.assertIn("[the start](../overview.md#try-it), [settings](../node.toml) and `a[0]` (`src/job.rs`).", guide)
        self.assertIn("echo '[kept](nowhere.md) <!-- kept -->'", guide)
        self.assertNotIn("hidden", guide)

    def test_internals_and_litter_stay_behind_and_links_to_internals_name_the_file(self):
        litter = {"docs/examples/__pycache__/a.pyc": "", "docs/.cache/b": ""}
        manual = book.Manual(self.write(FILES | litter))
        copy, source = self.write({}), self.write({})
        manual.write_pages(copy, for_book=False)
        manual.write_book_source(source)
        self.assertEqual(
            sorted(str(file.relative_to(copy)) for file in copy.rglob("*") if file.is_file()),
            ["CHANGELOG.md", "README.md", "node.toml", "overview.md", "picture.png", "tasks/backup.md"],
        )
        self.assertIn(f"The design (`{DOCS}/storage.md#log`) has", (copy / "tasks/backup.md").read_text())
        self.assertIn("- Faults (`jepsen/README.md`)", (copy / "README.md").read_text())
        self.assertFalse((source / "storage.md").exists())
        self.assertIn(f'source tree: {DOCS}/storage.md#log">design</abbr>', (source / "tasks/backup.md").read_text())

    def test_the_book_shows_samples_as_pages_and_draws_diagrams(self):
        source = self.write({})
        book.Manual(self.write(FILES)).write_book_source(source)
        guide = (source / "tasks/backup.md").read_text()
        self.assertIn('(../node.toml.md) and <abbr title="In the source tree: src/job.rs">`a[0]`</abbr>.', guide)
        self.assertIn('<pre class="mermaid">a --&gt; b[&quot;x&lt;br&gt;y&quot;]\n</pre>', guide)
        self.assertIn('<script src="../mermaid.min.js">', guide)
        self.assertNotIn("<script", (source / "overview.md").read_text())
        self.assertIn("toml\nport = 1\n", (source / "node.toml.md").read_text())

    def test_each_kind_of_dead_link_is_found(self):
        sound = {"in/a.md": "# A\n[b](b.html#b)", "in/b.html": '<h1 id="b"><a href="a.md#a">', "outside.md": ""}
        self.assertEqual(list(links.check_installed(self.write(sound) / "in")), [])
        for name, text, message in [
            ("c.md", "[x](gone.md)", "gone.md does not exist"),
            ("c.md", "[x](a.md#gone)", "has no heading #gone"),
            ("c.md", "[x](../outside.md)", "outside.md does not exist"),
            ("c.html", '<a href="b.html#gone">', "has no heading #gone"),
            ("c.html", '<img alt="" src="gone.png">', "gone.png does not exist"),
            ("c.html", '<script src="https://example.com/a.js">', "needs a network"),
        ]:
            with self.subTest(text):
                (fault,) = links.check_installed(self.write(sound | {f"in/{name}": text}) / "in")
                self.assertIn(message, fault)


if __name__ == "__main__":
    unittest.main()
