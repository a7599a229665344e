import unittest

from compatibility.fixture.matching import find_differences

ANN = {"name": "ann", "roles": ["auditor"]}
BOB = {"name": "bob", "roles": []}


class MatchingTest(unittest.TestCase):
    def differences(self, *principals):
        return find_differences({"principals": [ANN, BOB]}, {"principals": list(principals)})

    def test_new_fields_and_another_order_pass(self):
        self.assertEqual(self.differences(BOB, ANN | {"region": "eu"}), [])

    def test_a_lost_record_fails(self):
        self.assertEqual(self.differences(ANN), ["$.principals[1] is gone"])

    def test_a_lost_field_fails(self):
        self.assertEqual(self.differences(ANN, {"name": "bob"}), ["$.principals[1].roles is gone"])

    def test_a_changed_value_fails(self):
        self.assertEqual(find_differences({"Plaintext": "a"}, {"Plaintext": "b"}), ["$.Plaintext is 'b', but was 'a'"])
        self.assertEqual(len(find_differences({"valid": True}, {"valid": 1})), 1)

    def test_a_principal_cannot_gain_a_role(self):
        differences = self.differences(ANN, BOB | {"roles": ["operator"]})
        self.assertEqual(differences, ["$.principals[1].roles has the new item 'operator'"])

    def test_the_audit_log_may_grow(self):
        self.assertEqual(find_differences({"entries": [{"index": 0}]}, {"entries": [{"index": 0}, {"index": 1}]}), [])

    def test_an_expected_denial_does_not_match_a_success(self):
        self.assertEqual(find_differences({"error": "AccessDeniedException"}, {"Plaintext": "a"}), ["$.error is gone"])
