"""The threads that use the domains all the time, and record each call."""

import itertools
import os
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random

from lib.harness.waiting import DEADLINE_SECS, HarnessError, wait_for
from year.clients.protocol import Answer, Cipher, Ciphertext, ask
from year.history import Call, History, Operation, Verdict

# Between two rounds of a client. The last step must have the time to decrypt everything again.
PACE_SECS = 2
RETRY_PAUSE_SECS = 0.5
# Kubernetes encrypts seeds of this size.
PLAINTEXT_BYTES = 32
# After a disaster, each client decrypts so many of its newest ciphertexts, and as many of the others.
SAMPLE = 25


class Loop:
    """Repeats a task in a thread, from `start` until `stop`."""

    def __init__(self, name: str, task: Callable[[], object]) -> None:
        self._task = task
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._running = threading.Lock()
        self._is_paused = False
        self._stopped = threading.Event()
        self._error: Exception | None = None

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()

    def join(self) -> None:
        self._thread.join(DEADLINE_SECS)

    def set_paused(self, is_paused: bool) -> None:
        """Waits for the end of a running task."""
        with self._running:
            self._is_paused = is_paused

    def check(self) -> None:
        if self._error:
            raise HarnessError(f"the thread {self._thread.name} has failed: {self._error!r}") from self._error

    def _run(self) -> None:
        while not self._stopped.wait(PACE_SECS):
            with self._running:
                try:
                    if not self._is_paused:
                        self._task()
                except Exception as error:  # noqa: BLE001 - `check` raises it in the main thread
                    self._error = error
                    return


@dataclass
class Worker:
    """One client, with the ciphertexts that it got. Their ids are NAME/NUMBER."""

    name: str
    cipher: Cipher
    history: History
    random: Random
    ciphertexts: dict[str, Ciphertext] = field(default_factory=dict)
    _numbers: Iterator[int] = field(default_factory=itertools.count)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def encrypt(self) -> Answer:
        plaintext = os.urandom(PLAINTEXT_BYTES)
        with self._lock:
            subject = f"{self.name}/{next(self._numbers)}"
            began = time.time()
            answer = ask(lambda: self.cipher.encrypt(plaintext))
            is_ok = answer.verdict == Verdict.OK
            detail = plaintext.hex() if is_ok else answer.value
            key = answer.value.key if is_ok else ""
            self.history.add(Call(Operation.ENCRYPT, subject, answer.verdict, began, time.time(), detail, key))
            if is_ok:
                self.ciphertexts[subject] = answer.value
        return answer

    def decrypt(self, subject: str) -> Answer:
        with self._lock:
            began = time.time()
            answer = ask(lambda: self.cipher.decrypt(self.ciphertexts[subject]))
            detail = answer.value.hex() if answer.verdict == Verdict.OK else answer.value
            self.history.add(Call(Operation.DECRYPT, subject, answer.verdict, began, time.time(), detail))
        return answer

    def run_round(self) -> None:
        self.encrypt()
        if subjects := list(self.ciphertexts):
            self.decrypt(self.random.choice(subjects))

    def read(self, is_complete: bool) -> None:
        """Gets a definite answer for all ciphertexts, or for a sample. The judge decides about a refusal."""
        subjects = list(self.ciphertexts)
        if not is_complete:
            older = subjects[:-SAMPLE]
            subjects = subjects[-SAMPLE:] + self.random.sample(older, min(SAMPLE, len(older)))
        for subject in subjects:
            self._read(subject)

    def _read(self, subject: str) -> None:
        wait_for_verdict(f"an answer for {subject}", lambda: self.decrypt(subject), Verdict.OK, Verdict.REFUSED)


class Load:
    def __init__(self, history: History, seed: int, ciphers: Mapping[str, Cipher], probe: Callable[[], object]) -> None:
        """`probe` tries a revoked right."""
        self._workers = [Worker(name, it, history, Random(f"{seed}/{name}")) for name, it in ciphers.items()]
        self._loops = [Loop(worker.name, worker.run_round) for worker in self._workers] + [Loop("probe", probe)]

    def start(self) -> None:
        for loop in self._loops:
            loop.start()

    def stop(self) -> None:
        for loop in self._loops:
            loop.stop()
        for loop in self._loops:
            loop.join()

    def check(self) -> None:
        for loop in self._loops:
            loop.check()

    @contextmanager
    def paused(self) -> Iterator[None]:
        for loop in self._loops:
            loop.set_paused(True)
        yield
        for loop in self._loops:
            loop.set_paused(False)

    def encrypt_with_all(self, without: Collection[str] = ()) -> None:
        """Waits until each client has a new ciphertext."""
        workers = [worker for worker in self._workers if worker.name not in without]
        _for_each(workers, lambda it: wait_for_verdict(f"the client {it.name} to encrypt", it.encrypt, Verdict.OK))

    def wait_for_refusals(self, names: Collection[str]) -> None:
        """Gets definite answers for these clients. The judge decides about a success."""
        for worker in (worker for worker in self._workers if worker.name in names):
            wait_for_verdict(f"an answer for the client {worker.name}", worker.encrypt, Verdict.OK, Verdict.REFUSED)
            worker.read(is_complete=False)

    def read(self, is_complete: bool = False) -> None:
        _for_each(self._workers, lambda worker: worker.read(is_complete))


def _for_each(workers: Sequence[Worker], task: Callable[[Worker], object]) -> None:
    with ThreadPoolExecutor(len(workers)) as pool:
        list(pool.map(task, workers))


def wait_for_verdict(subject: str, call: Callable[[], Answer], *wanted: Verdict) -> Answer:
    """The error has the last answer."""
    answers = []

    def poll() -> bool:
        answers.append(call())
        return answers[-1].verdict in wanted

    try:
        wait_for(subject, poll, pause_secs=RETRY_PAUSE_SECS)
    except HarnessError as error:
        raise HarnessError(f"{error}; last answer: {[it.value for it in answers[-1:]]}") from None
    return answers[-1]
