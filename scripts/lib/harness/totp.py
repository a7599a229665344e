"""The codes of a second factor (RFC 6238)."""

import base64
import hmac

from lib.harness.clock import REAL_TIME, Clock

STEP_SECS = 30


def next_code(secret: str, clock: Clock = REAL_TIME) -> str:
    """The code of the next time step. A node accepts the adjacent steps, so the code stays valid for at least 60 s."""
    step = int(clock.now()) // STEP_SECS + 1
    digest = hmac.digest(base64.b32decode(secret + "=" * (-len(secret) % 8)), step.to_bytes(8), "sha1")
    offset = digest[-1] & 0xF
    return f"{(int.from_bytes(digest[offset : offset + 4]) & 0x7FFFFFFF) % 1_000_000:06}"
