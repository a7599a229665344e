"""Runs a command for which `prctl(PR_GET_AUXV)` fails, as before Linux 6.4.

Valgrind unmaps the vDSO, but passes that call on to the kernel. rustix then reads the vDSO's old address, and the node
crashes. After the failure, rustix reads /proc/self/auxv, which valgrind emulates.
"""

import ctypes
import errno
import os
import struct
import sys

SYS_PRCTL_X86_64 = 157
PR_GET_AUXV, PR_SET_NO_NEW_PRIVS, PR_SET_SECCOMP, SECCOMP_MODE_FILTER = 0x41555856, 38, 22, 2
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
NUMBER_OFFSET, FIRST_ARGUMENT_OFFSET = 0, 16
FAIL, ALLOW = 0x00050000, 0x7FFF0000
# Each step of the seccomp filter: the code, the steps to skip if true and if false, and the operand.
FILTER = [
    (LOAD_WORD, 0, 0, NUMBER_OFFSET),
    (JUMP_IF_EQUAL, 0, 3, SYS_PRCTL_X86_64),
    (LOAD_WORD, 0, 0, FIRST_ARGUMENT_OFFSET),
    (JUMP_IF_EQUAL, 0, 1, PR_GET_AUXV),
    (RETURN, 0, 0, FAIL | errno.EINVAL),
    (RETURN, 0, 0, ALLOW),
]


def prctl(*arguments: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(*map(ctypes.c_ulong, arguments)) != 0:
        sys.exit(f"cannot install a seccomp filter: {os.strerror(ctypes.get_errno())}")


if __name__ == "__main__":
    steps = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in FILTER))
    program = ctypes.create_string_buffer(struct.pack("HP", len(FILTER), ctypes.addressof(steps)))
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(program), 0, 0)
    os.execvp(sys.argv[1], sys.argv[1:])
