import json
import shutil
import tempfile
import unittest
from pathlib import Path

from compatibility.release import CHART, RELEASES, ROOT, Release
from compatibility.surface.chart import check_values, compare_chart, read_chart

RELEASE = Release(RELEASES / "df26f7a1")


class ChartTest(unittest.TestCase):
    """Changes a copy of today's chart."""

    def setUp(self):
        self.chart = Path(self.enterContext(tempfile.TemporaryDirectory())) / "chart"
        shutil.copytree(ROOT / CHART, self.chart)
        self.schema = json.loads((self.chart / "values.schema.json").read_text())
        self.values = self.schema["properties"]

    def breaks(self):
        (self.chart / "values.schema.json").write_text(json.dumps(self.schema))
        refusals = check_values(self.chart, RELEASE.chart_defaults, RELEASE.list_examples(".yaml"))
        return compare_chart(RELEASE.read("chart"), read_chart(self.chart)) + refusals

    def test_a_new_value_type_or_choice_passes(self):
        self.values["replicas"] = {"type": "integer"}
        self.values["startSecondsMax"]["type"] = ["integer", "string"]
        self.values["seal"]["properties"]["provider"]["enum"].append("other")
        self.assertEqual(self.breaks(), [])

    def test_a_removed_value_fails(self):
        del self.values["nodes"]["additionalProperties"]["properties"]["serviceAccountAnnotations"]
        gone, refused = self.breaks()
        self.assertEqual(gone, "nodes.*.serviceAccountAnnotations is gone (was: object)")
        self.assertIn("conclave-seal.yaml is refused at $.nodes.n1", refused)

    def test_a_retyped_value_fails(self):
        self.values["sigv4"]["type"] = "object"
        self.assertIn("sigv4 has changed from `boolean` to `object`", self.breaks())

    def test_a_removed_choice_fails(self):
        self.values["service"]["properties"]["type"]["enum"].remove("NodePort")
        self.assertEqual(self.breaks(), ["service.type choice NodePort is gone (was: accepted)"])

    def test_a_value_that_no_template_reads_fails(self):
        for template in (self.chart / "templates").iterdir():
            template.write_text(template.read_text().replace(".priorityClassName", ".priority"))
        self.assertEqual(self.breaks(), ["priorityClassName in a template is gone (was: used)"])

    def test_a_new_requirement_or_a_narrower_range_fails(self):
        self.values["nodes"]["additionalProperties"].setdefault("required", []).append("dataFolder")
        self.values["startSecondsMax"]["minimum"] = 601
        breaks = self.breaks()
        self.assertIn("aws-seal.yaml is refused at $.nodes.n1: 'dataFolder' is a required property", breaks)
        self.assertIn("conclave-seal.yaml is refused at $.startSecondsMax: 600 is less than the minimum of 601", breaks)
