"""Each checker of the evidence passes good evidence, and finds each kind of violation."""

import unittest
from dataclasses import replace
from pathlib import Path

from year.history import Revocation
from year.judge import evidence
from year.judge.evidence import Entry

ROOT = Path(__file__).resolve().parents[3]
ENTRY = Entry(7, "admin", "RevokeCertificate", True, ["principal/dana-001"])


def count(violations):
    return len(list(violations))


def table(title, *indexes):
    rows = "".join(f'<tr><td>admin</td><td class="short">{index}</td></tr>\n' for index in indexes)
    return f"<h3>{title}</h3>\n<table>{rows}</table>"


class AuditLog(unittest.TestCase):
    def test_the_golden_export_is_read(self):
        lines = (ROOT / "crates/audit/tests/golden/export.jsonl").read_text().splitlines()
        entries = list(evidence.parse_export(lines))
        self.assertEqual([it.index for it in entries], list(range(len(lines) - 2)))
        self.assertTrue(any(it.is_success and it.details for it in entries))

    def test_the_log_must_verify_from_its_start_on_all_nodes(self):
        good = {"verified": True, "first": 0, "nodes": [{"id": "n1", "agrees": True}]}
        self.assertEqual(count(evidence.find_verification_faults("log", good, first=0)), 0)
        for change in ({"verified": False}, {"first": 9}, {"nodes": [{"id": "n1", "agrees": False, "detail": ""}]}):
            self.assertEqual(count(evidence.find_verification_faults("log", good | change, first=0)), 1)

    def test_the_log_has_every_index(self):
        for indexes, gaps in (([2, 0, 1], 0), ([1, 2], 1), ([0, 2, 5], 2)):
            self.assertEqual(count(evidence.find_missing_entries([replace(ENTRY, index=it) for it in indexes])), gaps)

    def test_each_revocation_needs_its_successful_entry(self):
        revocations = [Revocation("dana-001", "RevokeCertificate", "dana-001")]
        self.assertEqual(count(evidence.find_unaudited_revocations([ENTRY], revocations)), 0)
        for change in ({"is_success": False}, {"action": "Encrypt"}, {"details": ["principal/dana-002"]}):
            self.assertEqual(count(evidence.find_unaudited_revocations([replace(ENTRY, **change)], revocations)), 1)

    def test_a_recovery_excuses_conflicts_but_no_gaps(self):
        conflict = {"missing": [], "conflicts": [5]}
        gap = {"missing": [{"from": 1, "to": 2}], "conflicts": []}
        self.assertEqual(count(evidence.find_unshipped_entries(conflict, has_recovered=True)), 0)
        self.assertEqual(count(evidence.find_unshipped_entries(conflict, has_recovered=False)), 1)
        self.assertEqual(count(evidence.find_unshipped_entries(gap, has_recovered=True)), 1)


class Report(unittest.TestCase):
    def test_a_change_must_be_in_the_table_of_rights(self):
        title = "Every change of rights"
        self.assertEqual(count(evidence.find_unreported_changes([ENTRY], table(title, 17, 7))), 0)
        for html in ("", table(title, 17), table("Keys", 7) + table(title) + table("Custody", 7)):
            self.assertEqual(count(evidence.find_unreported_changes([ENTRY], html)), 1)

    def test_refusals_questions_and_uses_are_no_changes(self):
        for change in ({"is_success": False}, {"details": ["step=check"]}, {"action": "Encrypt"}):
            self.assertEqual(count(evidence.find_unreported_changes([replace(ENTRY, **change)], "")), 0)

    def test_all_actions_exist(self):
        lines = (ROOT / "crates/analysis/tests/golden/actions.txt").read_text().splitlines()
        self.assertEqual(evidence.RIGHTS_ACTIONS - {line.partition(":")[0] for line in lines}, set())


class Doctor(unittest.TestCase):
    def test_any_problem_fails(self):
        self.assertEqual(count(evidence.find_unsolved_problems({"ok": True, "problems": []})), 0)
        self.assertEqual(count(evidence.find_unsolved_problems({"ok": False, "problems": []})), 1)
        result = {"ok": False, "problems": [{"code": "backup-old", "message": "", "next_step": ""}]}
        self.assertIn("backup-old", next(evidence.find_unsolved_problems(result)))
