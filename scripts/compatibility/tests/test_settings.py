import json
import unittest

from compatibility.release import ROOT, list_releases
from compatibility.surface.settings import CLOSED, SOURCES_WITH_ADDRESS, read_reference


class KmsAddressTest(unittest.TestCase):
    def test_no_example_sends_the_check_to_a_real_kms_or_source_of_credentials(self):
        facts = read_reference((ROOT / "docs/conclave.toml").read_text())
        for release in list_releases():
            facts |= release.read("settings")
        examples = [fact for fact in facts if fact.startswith(("seal.kms.", "seal.previous_kms", "key_stores."))]
        self.assertTrue(any(json.dumps(SOURCES_WITH_ADDRESS[-1]) in example for example in examples))
        for example in examples:
            self.assertNotRegex(example, f"://(?!{CLOSED})")
            if any(json.dumps(source) in example for source in SOURCES_WITH_ADDRESS):
                self.assertIn(f'"endpoint": "http://{CLOSED}"', example)
