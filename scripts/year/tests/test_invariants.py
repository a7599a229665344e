"""Each checker of the history passes a good history, and finds each kind of violation."""

import io
import unittest

from year.history import (
    Call,
    History,
    Loss,
    Mark,
    Operation,
    Phase,
    Pin,
    Revocation,
    Sighting,
    Suspension,
    Verdict,
    parse_events,
)
from year.judge import invariants
from year.judge.promises import BrokenPromiseError, Promise, judge_history

OK, REFUSED, UNAVAILABLE = Verdict
DISASTER = [Mark(Phase.LOST, time=20), Mark(Phase.CHANGES_REPEATED, time=30), Mark(Phase.RECOVERED, time=40)]
REVOCATION = Revocation("role-001", "SetPrincipalRoles", "role-001", time=10)
PIN = Pin("k", ["frankfurt", "paris"])


def encrypt(time, verdict=OK):
    return Call(Operation.ENCRYPT, "aws/1", verdict, time, time + 1, "cafe", "k")


def decrypt(time, verdict, plaintext="cafe"):
    return Call(Operation.DECRYPT, "aws/1", verdict, time, time + 1, plaintext)


def probe(time, verdict):
    return Call(Operation.PROBE, "role-001", verdict, time, time + 1, target="n1")


class Promises(unittest.TestCase):
    def assert_broken(self, promise, *events):
        with self.assertRaisesRegex(BrokenPromiseError, f"^{promise}: "):
            judge_history(events)

    def test_a_refused_ciphertext_is_lost_but_an_outage_is_not(self):
        judge_history([encrypt(1), decrypt(3, OK), decrypt(5, UNAVAILABLE)])
        self.assert_broken(Promise.CIPHERTEXTS, encrypt(1), decrypt(5, REFUSED))

    def test_a_recovery_excuses_refusals_only_while_it_lasts(self):
        judge_history([encrypt(1), *DISASTER, decrypt(35, REFUSED)])
        judge_history([encrypt(1), DISASTER[0], decrypt(99, REFUSED)])
        for time in (10, 41):
            self.assert_broken(Promise.CIPHERTEXTS, encrypt(1), *DISASTER, decrypt(time, REFUSED))

    def test_a_stated_loss_covers_only_its_key_and_its_time(self):
        loss = Loss("k", since=10, time=25)
        judge_history([encrypt(12), loss, decrypt(50, REFUSED)])
        for time in (5, 26):
            self.assert_broken(Promise.CIPHERTEXTS, encrypt(time), loss, decrypt(50, REFUSED))
        self.assert_broken(Promise.CIPHERTEXTS, encrypt(12), Loss("other", 10, 25), decrypt(50, REFUSED))

    def test_nothing_excuses_a_wrong_plaintext(self):
        self.assert_broken(Promise.CIPHERTEXTS, encrypt(12), Loss("k", 10, 25), *DISASTER, decrypt(35, OK, "beef"))

    def test_a_revoked_right_may_work_only_until_the_changes_are_repeated(self):
        judge_history([REVOCATION, *DISASTER, probe(9.5, OK), probe(12, REFUSED), probe(25, OK)])
        for time in (11, 31, 50):
            self.assert_broken(Promise.RIGHTS, REVOCATION, *DISASTER, probe(time, OK))

    def test_a_suspension_stops_only_its_clients_and_only_while_it_lasts(self):
        suspension = Suspension(["aws"], requested=10, since=12, until=20, time=22)
        for verdict in (OK, REFUSED):
            judge_history([encrypt(1), suspension, decrypt(11, verdict), decrypt(19.5, verdict)])
        judge_history([encrypt(1), suspension, decrypt(15, REFUSED)])
        self.assert_broken(Promise.RIGHTS, encrypt(1), suspension, decrypt(15, OK))
        self.assert_broken(Promise.RIGHTS, suspension, encrypt(15))
        self.assert_broken(Promise.CIPHERTEXTS, encrypt(1), suspension, decrypt(23, REFUSED))
        self.assert_broken(Promise.CIPHERTEXTS, encrypt(1), Suspension(["shop"], 10, 12, 20, 22), decrypt(15, REFUSED))

    def test_a_pinned_key_may_exist_only_in_its_regions(self):
        judge_history([PIN, Sighting("eu", ["k"], ["paris"]), Sighting("us", ["other"], ["virginia"])])
        self.assert_broken(Promise.BORDERS, PIN, Sighting("eu", ["k"], ["paris", "virginia"]))

    def test_the_file_gets_the_same_verdict(self):
        file = io.StringIO()
        history = History(file)
        for event in (PIN, Sighting("eu", [], []), Loss("k", 1, 2), REVOCATION, *DISASTER, probe(31, OK)):
            history.add(event)
        events = parse_events(file.getvalue().splitlines())
        self.assertEqual(events, history.events())
        self.assert_broken(Promise.RIGHTS, *events)


class Completeness(unittest.TestCase):
    def test_each_acknowledged_ciphertext_must_be_read_again(self):
        def count(*events):
            return len(list(invariants.find_unread_ciphertexts(events, since=50)))

        self.assertEqual(count(encrypt(1), decrypt(51, OK)), 0)
        self.assertEqual(count(encrypt(1, UNAVAILABLE)), 0)
        self.assertEqual(count(encrypt(12), Loss("k", 10, 25)), 0)
        self.assertEqual(count(encrypt(1), decrypt(3, OK), decrypt(51, UNAVAILABLE)), 1)

    def test_a_revocation_needs_a_control_and_a_late_refusal(self):
        def count(*events):
            return len(list(invariants.find_unproven_revocations([REVOCATION, *events], since=50)))

        self.assertEqual(count(probe(1, OK), probe(51, REFUSED)), 0)
        self.assertEqual(count(probe(1, REFUSED), probe(51, REFUSED)), 1)
        self.assertEqual(count(probe(1, OK), probe(12, REFUSED), probe(51, UNAVAILABLE)), 1)

    def test_only_new_material_is_a_stated_loss(self):
        arn = "arn:aws:kms:eu:000000000000:key/mrk-1"
        listed = {"RotateKeyOnDemand": arn, "DisableKey": arn, "CreateStoredKey": f"{arn} StoredKeyId=9f2c"}
        changes = [{"action": it, "details": listed[it], "time": "1970-01-01T00:01:00Z"} for it in listed]
        self.assertEqual(list(invariants.read_losses(changes, 70)), [Loss("mrk-1", 60, 70), Loss("9f2c", 60, 70)])
