import unittest
from itertools import pairwise

from year.plan import CEREMONIES, CLOSING, DISASTERS, RUN_UNDER_FAULTS, Fault, Item, Step, make_plan


class Plan(unittest.TestCase):
    def test_a_seed_fixes_the_plan(self):
        self.assertEqual(make_plan(1, is_short=False), make_plan(1, is_short=False))
        self.assertNotEqual(make_plan(1, is_short=False), make_plan(2, is_short=False))

    def test_each_year_has_every_step_and_every_fault_during_a_step(self):
        for seed in range(20):
            plan = make_plan(seed, is_short=False)
            self.assertEqual({item.step for item in plan}, set(Step))
            self.assertEqual({item.fault for item in plan if item.step in RUN_UNDER_FAULTS}, set(Fault))
            self.assertEqual([item.step for item in plan[-len(CLOSING) :]], CLOSING)

    def test_the_share_holders_come_only_for_a_disaster(self):
        for seed in range(20):
            steps = [Step.SERVE, *(item.step for item in make_plan(seed, is_short=False))]
            earlier = {before for before, step in pairwise(steps) if step in CEREMONIES}
            self.assertLessEqual(earlier, DISASTERS | CEREMONIES)

    def test_a_printed_plan_can_be_typed(self):
        plan = make_plan(3, is_short=False)
        self.assertEqual([Item.parse(str(item)) for item in plan], plan)
        for text in ("", "restore+", "kill-all", "restore+restore"):
            self.assertRaises(ValueError, Item.parse, text)
