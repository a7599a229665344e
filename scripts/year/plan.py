"""The order of the steps and the faults. A seed fixes the plan, but not the timing."""

from dataclasses import dataclass
from enum import StrEnum
from random import Random


class Step(StrEnum):
    SERVE = "serve"
    ROTATE_KEYS = "rotate-keys"
    REVOCATION = "revocation"
    LIMIT = "limit"
    ROTATE_ROOT = "rotate-root"
    REPLACE_NODE = "replace-node"
    CHANGE_MEMBERS = "change-members"
    OPERATOR_LEAVES = "operator-leaves"
    DRILL = "drill"
    RESTORE_DRILL = "restore-drill"
    BUSY_MONTH = "busy-month"
    SUSPENSION = "suspension"
    BACKUPS_HANG = "backups-hang"
    ARCHIVE_HANGS = "archive-hangs"
    PROMOTION = "promotion"
    LOSSY_PROMOTION = "lossy-promotion"
    RESTORE = "restore"
    READ_ALL = "read-all"
    AUDIT = "audit"
    REPORT = "report"
    DOCTOR = "doctor"
    ERASURE = "erasure"


class Fault(StrEnum):
    KILL_LEADER = "kill-leader"
    KILL_FOLLOWER = "kill-follower"
    PAUSE_NODE = "pause-node"
    ISOLATE_NODE = "isolate-node"
    CUT_LINK = "cut-link"
    KILL_ALL = "kill-all"
    KILL_AGENT = "kill-agent"


# These steps run during their fault. The guides of the others ask for a healthy cluster, so the fault ends first.
RUN_UNDER_FAULTS = {Step.SERVE, Step.ROTATE_KEYS, Step.REVOCATION, Step.LIMIT}
# Machines are lost, so the operators may open the safe.
DISASTERS = {Step.REPLACE_NODE, Step.PROMOTION, Step.LOSSY_PROMOTION, Step.RESTORE}
# These steps need the shares too, so each follows a disaster, while the share holders are still there.
CEREMONIES = {Step.CHANGE_MEMBERS, Step.OPERATOR_LEAVES, Step.RESTORE_DRILL}
# The steps of a year, with their counts.
YEAR = {
    Step.SERVE: 1,
    Step.ROTATE_KEYS: 6,
    Step.REVOCATION: 5,
    Step.LIMIT: 2,
    Step.ROTATE_ROOT: 2,
    Step.REPLACE_NODE: 2,
    Step.CHANGE_MEMBERS: 1,
    Step.OPERATOR_LEAVES: 1,
    Step.DRILL: 4,
    Step.RESTORE_DRILL: 1,
    Step.BUSY_MONTH: 4,
    Step.SUSPENSION: 2,
    Step.BACKUPS_HANG: 1,
    Step.ARCHIVE_HANGS: 1,
    Step.PROMOTION: 1,
    Step.LOSSY_PROMOTION: 1,
    Step.RESTORE: 1,
}
SHORT = {Step.ROTATE_KEYS: 1, Step.BACKUPS_HANG: 1, Step.PROMOTION: 1, Step.RESTORE: 1}
CLOSING = [Step.READ_ALL, Step.AUDIT, Step.REPORT, Step.DOCTOR, Step.ERASURE]


@dataclass(frozen=True)
class Item:
    step: Step
    fault: Fault | None = None

    @staticmethod
    def parse(text: str) -> "Item":
        """Reads STEP or STEP+FAULT."""
        step, has_fault, fault = text.partition("+")
        return Item(Step(step), Fault(fault) if has_fault else None)

    def __str__(self) -> str:
        return f"{self.step}+{self.fault}" if self.fault else self.step


def make_plan(seed: int, is_short: bool) -> list[Item]:
    """A year has each fault during a step, and a random fault before each other step."""
    random = Random(seed)
    chosen = [step for step, count in (SHORT if is_short else YEAR).items() for _ in range(count)]
    steps = [step for step in chosen if step not in CEREMONIES]
    random.shuffle(steps)
    for ceremony in (step for step in chosen if step in CEREMONIES):
        steps.insert(random.choice([at for at, step in enumerate(steps) if step in DISASTERS]) + 1, ceremony)
    faults = list(Fault)
    unused = random.sample(faults, len(faults))
    plan = []
    for step in steps:
        if step in RUN_UNDER_FAULTS and unused:
            plan.append(Item(step, unused.pop()))
        else:
            plan.append(Item(step, None if is_short else random.choice(faults)))
    return plan + [Item(step) for step in CLOSING if not (is_short and step == Step.ERASURE)]
