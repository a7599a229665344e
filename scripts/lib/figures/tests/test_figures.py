"""The writer of the figures, with stand-ins for the outputs of the measurements."""

import json
import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

from lib import compare_report
from lib.figures import catalog
from lib.figures.pages import check_figures, format_region, write_figures
from lib.figures.results import FigureError, Results
from lib.figures.tables import find_tables
from lib.harness.benchmark import Report

DISTANCE = """\
| nodes | round trip, ms | far nodes | slowest call, ms | limits |
|---|---|---|---|---|
| 3 | 20 | all | 99 | met |
progress between two rows
| 5 | 20 | leader | 1,100 | met |
| 5 | 20 | all | no majority | met |
| 3 | 150 | all | 325 | met |
"""


def make_round(scale):
    loads = [f"{op} {clients}" for op in ("encrypt", "write") for clients in (1, 16, 64, 256)]
    own = loads + [f"encrypt {clients} {path}" for clients in (1, 64) for path in ("aws", "agent")]

    def system(names, rate, gap_ms):
        figures = {"ops_per_second": rate * scale, "p99_us": 2000, "errors": 0}
        return {name: dict(figures) for name in names} | {"gap": {"gap_ms": gap_ms}}

    return {"conclave": system(own, 2000, 60), "openbao": system(loads, 1000, 9000), "etcd": system(loads, 500, 900)}


class Figures(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.results = Results(self.root / "results", "abc", "conclave 1.2.3 (0123456789)")
        (self.root / "docs/compare").mkdir(parents=True)
        for page, writers in catalog.REGIONS.items():
            (self.root / page).write_text("".join(f"Text.\n\n{format_region(name, '')}\n\n" for name in writers))
        for path, file in catalog.FILES.items():
            (self.root / path).write_text(file.empty)
        for tables in catalog.TABLES.values():
            heads = [*tables.without, tables.worst_by or "size", "ms"]
            self.record(tables.part, f"| {' | '.join(heads)} |\n{'|---' * len(heads)}|\n{'| 1 ' * len(heads)}|\n")
        self.record("soak/distance", DISTANCE)
        self.record_comparison([make_round(scale) for scale in (1, 2, 9)])

    def record(self, part, log, result="passed 5 0123456789 abc", machine="2 cores"):
        folder = self.results.folder / part
        folder.mkdir(parents=True, exist_ok=True)
        for name, text in {"log": log, "result": result, "machine": machine, "command": f"run {part}"}.items():
            (folder / name).write_text(text + "\n")

    def record_comparison(self, rounds):
        self.record(catalog.COMPARE_PART, compare_report.markdown(rounds, "") + "| ratio | aim |\n|---|---|\n| a | 2 |")
        raw = {"about": "The method.", "aims": [], "rounds": rounds}
        (self.results.folder / catalog.COMPARE_PART / "compare.json").write_text(json.dumps(raw))

    def write(self):
        return write_figures(self.root, self.results)

    def read(self, path=catalog.PERFORMANCE):
        return (self.root / path).read_text()

    def test_the_check_fails_until_every_figure_is_written(self):
        count = sum(map(len, catalog.REGIONS.values())) + len(catalog.FILES)
        self.assertEqual(len(check_figures(self.root)), count)
        self.assertEqual(self.write(), [])
        self.assertEqual(check_figures(self.root), [])

    def test_writing_again_changes_nothing_and_keeps_the_text(self):
        self.write()
        first = self.read()
        self.write()
        self.assertEqual(self.read(), first)
        self.assertEqual(first.count("Text."), len(catalog.REGIONS[catalog.PERFORMANCE]))

    def test_a_table_has_its_worst_rows_and_its_command(self):
        self.write()
        table = "| round trip, ms | slowest call, ms |\n|---:|---:|\n| 20 | 1,100 |\n| 150 | 325 |"
        self.assertIn(f"{table}\n\nFrom `run soak/distance`.", self.read())

    def test_another_machine_is_named(self):
        self.record("soak/distance", DISTANCE, machine="4 cores")
        self.write()
        self.assertIn("From `run soak/distance`, on 4 cores.", self.read())
        self.assertIn("it ran on 2 cores.", self.read())

    def test_no_figure_remains_from_another_binary_a_failure_or_a_changed_output(self):
        for log, result in [
            (DISTANCE, "passed 5 0123456789 def"),
            (DISTANCE, "FAILED 5 0123456789 abc"),
            (DISTANCE.replace("far nodes", "far"), "passed 5 0123456789 abc"),
        ]:
            self.record("soak/distance", DISTANCE)
            self.write()
            self.record("soak/distance", log, result)
            self.assertEqual(len(self.write()), 1)
            self.assertEqual(check_figures(self.root), [f"{catalog.PERFORMANCE}: the region distance is empty"])

    def test_a_finished_benchmark_that_missed_a_limit_is_shown_with_the_miss(self):
        report = Report()
        report.misses += ["CreateKey, 1/s", "election timeouts"]
        with self.assertRaises(SystemExit) as ended:
            report.finish()
        log = f"| a | b |\n|---|---|\n| CreateKey, 1/s | 7 |\n{ended.exception}"
        self.record("measure/many-keys", log, "FAILED 5 0123456789 abc")
        self.assertEqual(self.write(), [])
        self.assertIn("| CreateKey, 1/s | 7 |", self.read())
        self.assertIn("limit:** CreateKey, 1/s; election timeouts.", self.read())
        for result in ["interrupted 5 0123456789 abc", "FAILED 5 0123456789 def"]:
            self.record("measure/many-keys", log, result)
            self.assertEqual(len(self.write()), 1)

    def test_the_readme_and_the_chart_show_the_same_medians_and_no_aims(self):
        self.write()
        self.assertIn("| encrypt 1 KiB, 64 clients, gRPC | 4,000 (2.0) | 2,000 (2.0) |", self.read(catalog.README))
        elements = ElementTree.fromstring(self.read(catalog.CHART))
        texts = " / ".join("".join(it.itertext()) for it in elements if it.tag.endswith("text"))
        self.assertIn("higher is better / Conclave, gRPC / 4,000", texts)
        self.assertIn("milliseconds; lower is better / Conclave, gRPC / 60 / OpenBao / 9,000", texts)
        self.assertNotIn("aim", self.read() + self.read(catalog.RAW_COMPARISON))

    def test_failed_requests_in_the_comparison_are_named(self):
        rounds = [make_round(1)]
        rounds[0]["openbao"]["write 64"]["errors"] = 3
        self.record_comparison(rounds)
        self.write()
        self.assertIn("failed in these loads: `write 64` of openbao.", self.read())

    def test_a_page_with_wrong_markers_is_left_alone(self):
        good = self.read()
        for text in [good * 2, good + format_region("other", ""), good.replace("<!-- end of measured -->", "", 1)]:
            (self.root / catalog.PERFORMANCE).write_text(text)
            self.assertNotEqual(self.write(), [])
            self.assertEqual(self.read(), text)

    def test_an_incomplete_table_is_refused(self):
        for output in ["no table", "| a | b |\n|---|---|", "| a | b |\n|---|---|\n| 1 |"]:
            self.assertRaises(FigureError, find_tables, output)
