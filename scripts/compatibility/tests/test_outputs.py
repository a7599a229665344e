import unittest

from compatibility.surface.facts import compare_facts
from compatibility.surface.json_shapes import compare_shapes, read_shape
from compatibility.surface.metrics import read_metrics
from compatibility.surface.settings import read_reference

OUTPUT = {"keys": [{"id": "a", "versions": 1}, {"id": "b", "versions": None}], "marker": None}
METRICS = """# TYPE conclave_queue_length gauge
conclave_queue_length{queue="requests"} 0
# TYPE conclave_elections counter
conclave_elections_total 1
# EOF
"""


class JsonTest(unittest.TestCase):
    def breaks(self, **fields):
        return compare_shapes(read_shape("list", OUTPUT), read_shape("list", OUTPUT | fields))

    def test_additions_pass(self):
        self.assertEqual(self.breaks(keys=[{"id": "a", "versions": 2, "region": "eu"}], truncated=False), [])

    def test_a_field_that_was_null_may_have_any_type(self):
        self.assertEqual(self.breaks(marker="next"), [])

    def test_a_changed_type_fails(self):
        for value, kind in [("1", "string"), (1.0, "float"), (True, "boolean"), (None, "null")]:
            breaks = self.breaks(keys=[{"id": "a", "versions": value}])
            self.assertEqual(breaks, [f"list: $.keys[].versions has changed from `integer` to `{kind}`"])

    def test_a_removed_field_fails(self):
        self.assertEqual(self.breaks(keys=[{"versions": 1}]), ["list: $.keys[].id is gone (was: string)"])

    def test_a_missing_step_is_a_single_break(self):
        self.assertEqual(compare_shapes(read_shape("list", OUTPUT), {}), ["list: $ is gone (was: object)"])


class MetricTest(unittest.TestCase):
    def breaks(self, old, new):
        return compare_facts(read_metrics(METRICS), read_metrics(METRICS.replace(old, new)))

    def test_a_new_label_passes(self):
        self.assertEqual(self.breaks("{queue", '{region="eu",queue'), [])

    def test_a_changed_name_type_or_label_fails(self):
        for edit in [("elections", "votes"), ("counter", "gauge"), ("{queue", "{name")]:
            with self.subTest(edit):
                self.assertEqual(len(self.breaks(*edit)), 1)


class SettingTest(unittest.TestCase):
    def test_the_reference_gives_active_and_commented_out_settings(self):
        facts = read_reference('# Prose.\nzone = "a"\n[raft]\n# heartbeat_ms = 100\n# [[audit.files]]\n# name = "x"\n')
        expected = {'zone "a"': "string", "raft.heartbeat_ms 100": "integer", 'audit.files[].name "x"': "string"}
        self.assertLessEqual(expected.items(), facts.items())
