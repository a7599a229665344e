"""Runs a plan, and judges the history after each step."""

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from random import Random

from year.deployment.setup import Deployment
from year.history import Call, History, Loss, Mark, Phase, Revocation, select
from year.judge.promises import judge_history
from year.plan import CLOSING, RUN_UNDER_FAULTS, Item, Step
from year.steps import ceremonies, closing, disasters, erasure, limits, neighbours, routine, volume
from year.steps.context import Context
from year.steps.faults import FAULTS

STEPS: dict[Step, Callable[[Context], object]] = {
    Step.SERVE: routine.serve,
    Step.ROTATE_KEYS: routine.rotate_keys,
    Step.REVOCATION: routine.revoke_rights,
    Step.LIMIT: limits.exhaust_limit,
    Step.ROTATE_ROOT: routine.rotate_root,
    Step.REPLACE_NODE: ceremonies.replace_node,
    Step.CHANGE_MEMBERS: ceremonies.change_members,
    Step.OPERATOR_LEAVES: ceremonies.let_operator_leave,
    Step.DRILL: routine.drill,
    Step.RESTORE_DRILL: ceremonies.drill_restore,
    Step.BUSY_MONTH: volume.serve_busy_month,
    Step.SUSPENSION: routine.suspend_team,
    Step.BACKUPS_HANG: neighbours.hang_backups,
    Step.ARCHIVE_HANGS: neighbours.hang_archive,
    Step.PROMOTION: disasters.promote,
    Step.LOSSY_PROMOTION: disasters.promote_with_loss,
    Step.RESTORE: disasters.restore,
    Step.READ_ALL: closing.read_all,
    Step.AUDIT: closing.check_audit_log,
    Step.REPORT: closing.check_reports,
    Step.DOCTOR: closing.check_doctor,
    Step.ERASURE: erasure.revive_and_erase,
}


@dataclass
class Scenario:
    binary: Path
    pkcs11_library: Path
    founding: Path
    folder: Path
    seed: int
    history: History
    # What runs now, for the message of a failure.
    place: str = "the setup"
    deployment: Deployment | None = None

    def run(self, stack: ExitStack, plan: Sequence[Item]) -> None:
        """The nodes run until `stack` closes."""
        began = time.monotonic()

        def announce() -> None:
            print(f"{time.monotonic() - began:5.0f} s  {self.place}")
            self.history.add(Mark(Phase.STEP, self.place))

        announce()
        self.deployment = Deployment(stack, self.binary, self.folder, self.founding)
        context = Context(stack, self.deployment, self.history, self.seed, self.pkcs11_library)
        occurrences: Counter[Item] = Counter()
        for number, item in enumerate(plan, 1):
            self.place = f"step {number} of {len(plan)}, {item}"
            announce()
            # The first occurrence of an item makes the same choices without the other steps.
            occurrences[item] += 1
            context.random = Random(f"{self.seed}/{item}/{occurrences[item]}")
            _run_item(context, item)

    def summarize(self) -> str:
        events = self.history.events()
        verdicts = Counter(call.verdict for call in select(events, Call))
        calls = ", ".join(f"{count} {verdict}" for verdict, count in sorted(verdicts.items()))
        losses = len({loss.key for loss in select(events, Loss)})
        return f"{calls}; {len(select(events, Revocation))} revocations; stated losses of {losses} keys"


def _run_item(context: Context, item: Item) -> None:
    step = STEPS[item.step]
    is_under_fault = item.fault is not None and item.step in RUN_UNDER_FAULTS
    context.deployment.close_safes()
    # In place of the clients' timers, which could renew twice between a backup and its restore.
    context.deployment.renew_certificates()
    if item.fault:
        with FAULTS[item.fault](context) as proof:
            context.note(proof, Phase.FAULT)
            if is_under_fault:
                step(context)
            context.load.encrypt_with_all()
        context.deployment.settle()
    if not is_under_fault:
        step(context)
    context.deployment.settle()
    if item.step not in CLOSING:
        context.load.encrypt_with_all()
        routine.try_borders(context)
    context.load.check()
    volume.check_disks(context)
    judge_history(context.history.events())
