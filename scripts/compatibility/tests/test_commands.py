import unittest

from compatibility.surface.commands import CommandLine, compare_commands, read_commands
from lib.harness.processes import Outcome

ROOT_HELP = """Usage: conclave <COMMAND>

Commands:
  sign  Sign a message
  help  Print this message
"""
SIGN_HELP = """Sign a message

Usage: conclave sign [OPTIONS] --algorithm <NAME> <KEY|--key <KEY>>

Arguments:
  [KEY]  The key

Options:
      --key <KEY>         The key, as a flag
      --algorithm <NAME>  The algorithm [possible values: rsa, ecdsa]
  -i, --in <FILE>         The message [env: CONCLAVE_IN=]
      --der               Write DER
  -h, --help              Print help
"""
DER = "      --der               Write DER\n"
NEEDS_VALUE = "error: a value is required for '{} <X>' but none was supplied"


def command_line(pages, errors=None):
    """A parser that prints `pages`, and otherwise fails with the given errors or as for an unknown flag."""

    def run(words):
        line = " ".join(words).removesuffix("--help").strip()
        if line in pages:
            return Outcome(0, pages[line], "")
        return Outcome(2, "", (errors or {}).get(line, "error: unexpected argument"))

    return CommandLine(run)


RELEASED = read_commands(command_line({"": ROOT_HELP, "sign": SIGN_HELP}))


class CommandTest(unittest.TestCase):
    def breaks(self, old, new, accepted=(), errors=None):
        self.assertIn(old, SIGN_HELP)
        pages = {"": ROOT_HELP, "sign": SIGN_HELP.replace(old, new)} | dict.fromkeys(accepted, "")
        return compare_commands(RELEASED, command_line(pages, errors))

    def test_additions_pass(self):
        self.assertEqual(self.breaks(DER, DER + "      --out <FILE>        The output\n"), [])
        self.assertEqual(self.breaks("rsa, ecdsa", "rsa, ecdsa, ml-dsa"), [])
        self.assertEqual(self.breaks("<KEY|--key <KEY>>", "<KEY|--key <KEY>|--der>"), [])
        self.assertEqual(self.breaks("[OPTIONS] --algorithm <NAME>", "[OPTIONS]"), [])

    def test_a_removed_flag_fails(self):
        self.assertEqual(self.breaks(DER, ""), ["`conclave sign`: --der is gone"])

    def test_a_hidden_flag_passes(self):
        self.assertEqual(self.breaks(DER, "", accepted=["sign --der"]), [])

    def test_a_required_flag_may_become_a_hidden_alias(self):
        errors = {"sign --algorithm": NEEDS_VALUE.format("--scheme")}
        self.assertEqual(self.breaks("--algorithm", "--scheme", errors=errors), [])

    def test_a_hidden_switch_that_needs_a_value_fails(self):
        breaks = self.breaks(DER, "", errors={"sign --der": NEEDS_VALUE.format("--der")})
        self.assertEqual(breaks, ["`conclave sign`: --der has changed from `switch` to `one value`"])

    def test_a_newly_required_flag_fails(self):
        self.assertEqual(self.breaks("[OPTIONS]", "[OPTIONS] --in <FILE>"), ["`conclave sign`: --in is newly required"])

    def test_a_hyphen_in_the_name_of_a_command_is_no_flag(self):
        page = "Usage: conclave set-roles <NAME>\n\nArguments:\n  <NAME>  The name\n"
        facts = read_commands(command_line({"": page}))
        self.assertEqual([fact for fact in facts if "requires" in fact], ["conclave: requires #1"])

    def test_a_narrower_group_fails(self):
        breaks = self.breaks("<KEY|--key <KEY>>", "--key <KEY>")
        self.assertEqual(breaks, ["`conclave sign`: --key is newly required"])

    def test_a_lost_detail_of_a_flag_fails(self):
        self.assertEqual(self.breaks("-i, --in", "    --in"), ["`conclave sign`: -i no longer means --in"])
        self.assertEqual(self.breaks("CONCLAVE_IN", "OTHER"), ["`conclave sign`: --in no longer reads CONCLAVE_IN"])
        self.assertEqual(self.breaks("rsa, ", ""), ["`conclave sign`: --algorithm no longer accepts `rsa`"])

    def test_a_hidden_choice_passes(self):
        self.assertEqual(self.breaks("rsa, ", "", accepted=["sign --algorithm rsa"]), [])

    def test_a_removed_positional_argument_fails(self):
        self.assertIn("`conclave sign`: #1 is gone", self.breaks("  [KEY]  The key\n", ""))

    def test_a_renamed_command_passes_only_with_an_alias(self):
        pages = {"": ROOT_HELP.replace("  sign ", "  seal "), "seal": SIGN_HELP}
        self.assertEqual(compare_commands(RELEASED, command_line(pages)), ["`conclave sign` is gone"])
        self.assertEqual(compare_commands(RELEASED, command_line(pages | {"sign": SIGN_HELP})), [])
