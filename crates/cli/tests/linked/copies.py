"""The two copies of a multi-region key, and the steps that change them while the link is cut.

A *view* is a copy as the AWS API shows it, such as `Enabled primary+1 v2 PENDING_ROTATION`: the state, the role with
the number of replicas, the number of the current version, and pending material.
"""

import enum
import time
from concurrent.futures import Future, ThreadPoolExecutor

from domains import expect, refused, when_reachable
from ledger import Ledger

from lib.harness.waiting import wait_for_value

INVALID_STATE = "KMSInvalidStateException"


class Cut(enum.Enum):
    NEVER = "without a cut"
    BEFORE = "cut before the call"
    COMMITTED = "cut between the commit and its delivery"
    DELIVERED = "cut between the delivery and its answer"


class Copies:
    def __init__(self, domains, key_id, cut, *, is_hurried=False, terraform=None):
        """A hurried step heals the link without waiting for the call, which waits 5 s for the link."""
        self.domains, self.id, self.cut, self.is_hurried = domains, key_id, cut, is_hurried
        self.kms = domains.kms
        self.ledger = Ledger(domains, key_id, terraform)

    def view(self, name):
        client = self.kms[name]
        try:
            with self.domains.reopening:
                key = client.describe_key(KeyId=self.id)["KeyMetadata"]
                versions = client.list_key_rotations(KeyId=self.id, IncludeKeyMaterial="ALL_KEY_MATERIAL")["Rotations"]
        except client.exceptions.NotFoundException:
            return "absent"
        copies = key["MultiRegionConfiguration"]
        is_primary = copies["MultiRegionKeyType"] == "PRIMARY"
        expect("the primary's region", copies["PrimaryKey"]["Region"], name if is_primary else self.domains.other(name))
        pending = [it for it in versions if it["KeyMaterialState"].startswith("PENDING")]
        words = [key["KeyState"], f"primary+{len(copies['ReplicaKeys'])}" if is_primary else "replica"]
        words.append(f"v{len(versions) - len(pending)}")
        for version in pending:
            words += [version["KeyMaterialState"], version.get("ImportState")]
        return " ".join(filter(None, words))

    def views(self):
        return {name: self.view(name) for name in self.domains.names}

    def wait_for_view(self, name, wanted):
        wait_for_value(f"the copy in {name}", lambda: self.view(name), wanted)

    def check(self, what, wanted):
        """Expects these views now, and that every ciphertext so far decrypts."""
        expect(what, self.views(), wanted)
        self.ledger.check(wanted)
        expect(f"{what}, after the use", self.views(), wanted)

    def settle(self, what, wanted):
        """Heals the link, and expects these views once no change waits."""
        self.domains.wire.heal()
        wait_for_value(what, self.views, wanted)
        self.domains.wait_until_idle()
        if not any(view == "absent" for view in wanted.values()):
            keys = [client.describe_key(KeyId=self.id)["KeyMetadata"] for client in self.kms.values()]
            expect("the current material", *(key.get("CurrentKeyMaterialId") for key in keys))
        self.check(what, wanted)

    def step(self, what, at, call, here, there, *, has_dry_run=False, while_cut=None):
        """Calls `call` in the domain `at`, with the link cut. Returns the result of the call.

        `here` has the views of `at` after the commit and at the end; `there` has the views of the other domain after the
        delivery and at the end. A single view stands for both. `while_cut` makes further checks during the cut.
        """
        began, other = time.monotonic(), self.domains.other(at)
        here, there = ((views, views) if isinstance(views, str) else views for views in (here, there))
        if self.cut is Cut.BEFORE and has_dry_run:
            self._fail_dry_run(what, call)
            result = when_reachable(call)
        else:
            with ThreadPoolExecutor() as threads:
                try:
                    running = self.interrupt(what, at, lambda: threads.submit(when_reachable, call), here[0], there[0])
                    if self.cut is not Cut.NEVER and while_cut:
                        while_cut()
                    if not self.is_hurried:
                        running.result()
                finally:
                    self.domains.wire.heal()
            result = running.result()
        self.settle(what, {at: here[1], other: there[1]})
        print(f"{what}: {self.ledger.decryptions} decryptions so far, {time.monotonic() - began:.1f} s", flush=True)
        return result

    def interrupt(self, what, at, start, committed, delivered):
        """Starts a change, and leaves the link cut. Returns the result of `start`."""
        wire, other, before = self.domains.wire, self.domains.other(at), self.views()
        if self.cut is Cut.NEVER:
            return start()
        if self.cut is Cut.BEFORE:
            wire.cut()
        else:
            watched = at if self.cut is Cut.COMMITTED else other
            wire.cut_when(watched, lambda: self.view(watched) != before[watched])
        result = start()
        wanted = {at: committed, other: delivered if self.cut is Cut.DELIVERED else before[other]}
        what = f"{what}, {self.cut.value}"

        def is_cut():
            if isinstance(result, Future) and result.done():
                # Raises the exception of a failed call.
                result.result()
            return wire.is_cut

        wait_for_value(f"{what}: the cut", is_cut, True)
        wait_for_value(what, self.views, wanted)
        self.check(what, wanted)
        return result

    def _fail_dry_run(self, what, call):
        before = self.views()
        self.domains.wire.cut()
        refused(INVALID_STATE, "Nothing has changed", call)
        self.check(f"{what}, refused", before)
        self.domains.wire.heal()
