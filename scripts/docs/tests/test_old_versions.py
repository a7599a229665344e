"""The check finds earlier releases and feature levels in sentences, and nothing that only looks like one."""

import unittest

from old_versions import Mention, earlier_releases, find_mentions, is_exempt

RELEASES = ["0.5", "0.4", "0.1"]


def found_in(text, page="page.md"):
    return list(find_mentions(page, text, RELEASES))


class OldVersions(unittest.TestCase):
    def test_releases_levels_and_the_old_format_are_found_on_their_line(self):
        for sentence, name in [
            ("Nodes of version 0.4 have no reserve.", "0.4"),
            ("It was tried with 0.5.", "0.5"),
            ("Since v0.5.0, it works", "v0.5.0"),
            ("A node of 0.4 sends nothing", "0.4"),
            ("It needs [feature level](upgrade.md#feature-levels) 12.", "level 12"),
            ("Below level 26, it waits", "level 26"),
            ("a disk of format 1", "format 1"),
        ]:
            with self.subTest(sentence):
                self.assertEqual(found_in(f"```sh\nls\n```\n{sentence}\n"), [Mention(4, name)])

    def test_quantities_other_programs_code_and_figures_are_not_found(self):
        for text in [
            "It waits 0.5 to 1 s, or 0.4 ms, in 0.1 % of the calls, for 0.5 GiB.",
            "raft-log 0.4.6, PyKMIP 0.11.0, Java 10.5, 10.0.0.5, version 0.6, FIPS 140-3 Level 3",
            "`needs feature level 3` and [a link](migrate-from-0.1.md)",
            "```console\nconclave 0.5.0\n```",
            "<!-- measured: rates -->\n\n| 0.4 |\n\n<!-- end of measured -->",
        ]:
            with self.subTest(text):
                self.assertEqual(found_in(text), [])

    def test_a_sample_is_checked_in_its_comments_but_not_in_its_values(self):
        sample = "size = 0.5\n# size = 0.4\n# Needs feature level 24.\n"
        self.assertEqual(found_in(sample, "node.toml"), [Mention(3, "level 24")])

    def test_a_release_becomes_old_when_the_next_version_begins(self):
        table = "| version | commit |\n|---|---|\n| 0.6 | `abc` |\n| 0.5 | `def` |\n"
        self.assertEqual(earlier_releases(table, "0.6.0"), ["0.5"])
        self.assertEqual(earlier_releases(table, "0.7.0-dev"), ["0.6", "0.5"])

    def test_a_page_is_exempt_only_under_its_whole_path(self):
        self.assertTrue(is_exempt("CHANGELOG.md"))
        self.assertTrue(is_exempt("crates/cli/tests/releases/abc/README.md"))
        self.assertFalse(is_exempt("jepsen/CHANGELOG.md"))
        self.assertFalse(is_exempt("docs/aws-compatibility.md"))


if __name__ == "__main__":
    unittest.main()
