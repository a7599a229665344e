"""The check of the rendered pages passes a sound page, and fails for each kind of damage."""

import pathlib
import subprocess
import sys
import tempfile
import unittest

import rendering

SOUND = """# Title

1. Stop the node.
   <!-- a hint
   of two lines -->

2. Start it, with `<name>` and a **new** [seal](seal.md):

   ```sh
   start | tee log
   ```

3. Check it.

| flag | meaning |
|---|---|
| `--in` | `a\\|b` |

The end.
"""


class Rendering(unittest.TestCase):
    def assert_found(self, old, new, expected):
        self.assertEqual(SOUND.count(old), 1)
        problems = rendering.find_problems(SOUND.replace(old, new))
        self.assertTrue(any(expected in problem.text for problem in problems), problems)

    def test_a_sound_page_passes(self):
        self.assertEqual(rendering.find_problems(SOUND), [])

    def test_a_comment_that_leaves_its_list_item_hides_text(self):
        self.assert_found("   of two lines", "  of two lines", "hides text")

    def test_a_comment_without_an_end_hides_text(self):
        self.assert_found("The end.", "<!-- a hint\n\nThe end.", "hides text")

    def test_a_placeholder_is_hidden(self):
        self.assert_found("`<name>`", "<name>", "taken for HTML")

    def test_markup_behind_a_comment_is_not_rendered(self):
        self.assert_found("The end.", "<!-- a hint --> The [end](end.md).", "a link")

    def test_a_bar_in_a_cell_drops_text(self):
        self.assert_found("a\\|b", "a|b", "3 cells")

    def test_a_header_with_a_missing_column_makes_no_table(self):
        self.assert_found("|---|---|", "|---|", "a table is shown as text")

    def test_an_empty_line_ends_a_table(self):
        self.assert_found("|---|---|\n", "|---|---|\n\n", "a table is shown as text")

    def test_a_table_swallows_the_next_line(self):
        self.assert_found("\n\nThe end.", "\nThe end.", "shown as a table row")

    def test_a_paragraph_splits_a_list(self):
        self.assert_found("3. Check", "Wait.\n\n3. Check", "step 3 is item 1")

    def test_a_paragraph_swallows_a_step(self):
        self.assert_found("3. Check", "Wait.\n3. Check", "a list item is shown as text")

    def test_a_line_that_leaves_its_list_item_breaks_the_fence(self):
        self.assert_found("   start |", "start |", "not closed")

    def test_an_open_fence_swallows_the_next_block(self):
        self.assert_found("The end.", "```sh\nstop\n\nThe end.\n\n```sh\nstart\n```", "not closed")

    def test_indented_text_becomes_code(self):
        self.assert_found("The end.", "    The end.", "shown as code")

    def test_the_program_fails_and_names_the_line(self):
        with tempfile.TemporaryDirectory() as folder:
            page = pathlib.Path(folder, "page.md")
            page.write_text(SOUND.replace("a\\|b", "a|b"))
            command = [sys.executable, "-B", rendering.__file__, page]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, 1)
        self.assertIn(f"{page}:17: ", result.stderr)


if __name__ == "__main__":
    unittest.main()
