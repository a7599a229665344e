"""Calls the PKCS#11 library as a C program does. The interpreter's lock is free during each call."""

import ctypes
import struct
from collections.abc import Callable
from ctypes import byref, c_ulong, c_void_p, create_string_buffer
from enum import IntEnum
from typing import Any

# The name in NEEDS. The lane gets a link to the library in its folder `bin`.
LIBRARY = "libconclave_pkcs11.so"
# The positions in the function list of version 2.40.
FUNCTION_COUNT = 68
FUNCTIONS = {
    "Initialize": 0,
    "Finalize": 1,
    "GetSlotList": 4,
    "GetSlotInfo": 5,
    "GetTokenInfo": 6,
    "GetMechanismList": 7,
    "GetMechanismInfo": 8,
    "OpenSession": 12,
    "CloseSession": 13,
    "Login": 18,
    "DestroyObject": 22,
    "GetAttributeValue": 24,
    "FindObjectsInit": 26,
    "FindObjects": 27,
    "FindObjectsFinal": 28,
    "DecryptInit": 33,
    "Decrypt": 34,
    "SignInit": 42,
    "Sign": 43,
    "SignUpdate": 44,
    "SignFinal": 45,
    "DeriveKey": 62,
}
CKA_CLASS, CKA_VALUE, CKA_SENSITIVE, CKA_MODULUS = 0, 0x11, 0x103, 0x120
CKA_PUBLIC_KEY_INFO, CKA_EXTRACTABLE, CKA_EC_POINT = 0x129, 0x162, 0x181
CKM_RSA_PKCS, CKM_RSA_PKCS_OAEP, CKM_RSA_PKCS_PSS, CKM_ECDSA, CKM_EDDSA = 1, 9, 0xD, 0x1041, 0x1057
CKA_TOKEN, CKA_LABEL, CKA_VALUE_LEN, CKA_ALLOWED_MECHANISMS = 1, 3, 0x161, 0x40000600
CKM_ECDH1_DERIVE, CKD_NULL = 0x1050, 1
# The mechanisms of SHA-384 and SHA-512 follow each of these.
CKM_SHA256_RSA_PKCS, CKM_SHA256_RSA_PKCS_PSS, CKM_ECDSA_SHA256 = 0x40, 0x43, 0x1044
CKO_CERTIFICATE, CKO_PRIVATE_KEY, CKO_SECRET_KEY = 1, 3, 4
CKF_RW_SERIAL_SESSION = 6
CKU_USER = 1
UNAVAILABLE = c_ulong(-1).value
# The constants CKM_SHA… and CKG_MGF1_SHA… of each hash function.
HASHES = {"sha1": (0x220, 1), "sha256": (0x250, 2), "sha384": (0x260, 3), "sha512": (0x270, 4)}
BUFFER_BYTES = 4096
LIBC = ctypes.CDLL(None)


class Result(IntEnum):
    OK = 0
    ARGUMENTS_BAD = 7
    ATTRIBUTE_SENSITIVE = 0x11
    ATTRIBUTE_TYPE_INVALID = 0x12
    ATTRIBUTE_VALUE_INVALID = 0x13
    DATA_INVALID = 0x20
    DATA_LEN_RANGE = 0x21
    DEVICE_ERROR = 0x30
    ENCRYPTED_DATA_INVALID = 0x40
    FUNCTION_NOT_SUPPORTED = 0x54
    KEY_HANDLE_INVALID = 0x60
    MECHANISM_INVALID = 0x70
    MECHANISM_PARAM_INVALID = 0x71
    OBJECT_HANDLE_INVALID = 0x82
    OPERATION_ACTIVE = 0x90
    OPERATION_NOT_INITIALIZED = 0x91
    SESSION_HANDLE_INVALID = 0xB3
    TEMPLATE_INCONSISTENT = 0xD1
    TOKEN_NOT_PRESENT = 0xE0
    TOKEN_WRITE_PROTECTED = 0xE2
    BUFFER_TOO_SMALL = 0x150
    ALREADY_INITIALIZED = 0x191
    FUNCTION_REJECTED = 0x200


class Pkcs11Error(Exception):
    def __init__(self, function: str, code: int) -> None:
        super().__init__(f"C_{function} returned {code:#x}")
        self.code = code


class Field(ctypes.Structure):
    """A CK_ATTRIBUTE or a CK_MECHANISM, which have the same layout."""

    _fields_ = (("kind", c_ulong), ("address", c_void_p), ("length", c_ulong))


def field(kind: int, *numbers: int) -> Field:
    """A mechanism whose parameter, or an attribute whose value, consists of these CK_ULONGs."""
    return bytes_field(kind, struct.pack(f"{len(numbers)}L", *numbers))


def bytes_field(kind: int, value: bytes) -> Field:
    buffer = create_string_buffer(value)
    result = Field(kind, ctypes.addressof(buffer) if value else None, len(value))
    result.buffer = buffer
    return result


def result_of(action: Callable[..., object], *arguments: object) -> int:
    try:
        action(*arguments)
    except Pkcs11Error as error:
        return error.code
    return Result.OK


class Library:
    def __init__(self) -> None:
        address = c_void_p()
        self._file = ctypes.CDLL(f"bin/{LIBRARY}")
        assert self._file.C_GetFunctionList(byref(address)) == Result.OK
        # The version comes first, in a field of the size of a pointer.
        entries = list((c_void_p * (1 + FUNCTION_COUNT)).from_address(address.value))[1:]
        assert all(entries), "the function list has a null pointer"
        self.functions = {name: ctypes.CFUNCTYPE(c_ulong)(entries[index]) for name, index in FUNCTIONS.items()}
        self.call("Initialize", None)

    def call(self, function: str, *arguments: Any) -> None:
        if code := self.functions[function](*(c_ulong(it) if isinstance(it, int) else it for it in arguments)):
            raise Pkcs11Error(function, code)

    def unload(self) -> None:
        self.call("Finalize", None)
        assert LIBC.dlclose(c_void_p(self._file._handle)) == 0

    def numbers(self, function: str, argument: int) -> list[int]:
        """The list of slots or of mechanisms."""
        count = c_ulong()
        self.call(function, argument, None, byref(count))
        ids = (c_ulong * (count.value + 1))()
        self.call(function, argument, ids, byref(count))
        return ids[: count.value]

    def slots(self) -> dict[str, int]:
        """The slot of each token's label."""
        slots = {}
        for slot in self.numbers("GetSlotList", 1):
            info = create_string_buffer(BUFFER_BYTES)
            self.call("GetTokenInfo", slot, info)
            slots[info.raw[:32].decode().rstrip()] = slot
        return slots


class Session:
    """A session, and the private key with `label`, or the only one of the token."""

    def __init__(self, library: Library, slot: int, label: str = "") -> None:
        self.library = library
        self.slot = slot
        handle = c_ulong()
        library.call("OpenSession", slot, CKF_RW_SERIAL_SESSION, None, None, byref(handle))
        self.handle = handle.value
        [self.key] = self.find(CKO_PRIVATE_KEY, label)

    def call(self, function: str, *arguments: Any) -> None:
        self.library.call(function, self.handle, *arguments)

    def find(self, object_class: int, label: str = "") -> list[int]:
        handles, count = (c_ulong * 16)(), c_ulong()
        criteria = [field(CKA_CLASS, object_class), bytes_field(CKA_LABEL, label.encode())]
        self.call("FindObjectsInit", (Field * 2)(*criteria), 2 if label else 1)
        self.call("FindObjects", handles, len(handles), byref(count))
        self.call("FindObjectsFinal")
        return handles[: count.value]

    def attribute(self, kind: int, handle: int | None = None) -> bytes:
        buffer = create_string_buffer(BUFFER_BYTES)
        template = Field(kind, ctypes.addressof(buffer), BUFFER_BYTES)
        self.call("GetAttributeValue", handle or self.key, byref(template), 1)
        return buffer.raw[: template.length]

    def sign(self, mechanism: Field, data: bytes) -> bytes:
        self.call("SignInit", byref(mechanism), self.key)
        return self.finish("Sign", data)

    def decrypt(self, mechanism: Field, data: bytes) -> bytes:
        self.call("DecryptInit", byref(mechanism), self.key)
        return self.finish("Decrypt", data)

    def derive(self, point: bytes, *template: Field, kdf: int = CKD_NULL) -> int:
        """Returns the handle of the shared secret."""
        buffer, handle = create_string_buffer(point), c_ulong()
        mechanism = field(CKM_ECDH1_DERIVE, kdf, 0, 0, len(point), ctypes.addressof(buffer))
        entries = (Field * len(template))(*template)
        self.call("DeriveKey", byref(mechanism), self.key, entries, len(entries), byref(handle))
        return handle.value

    def finish(self, function: str, data: bytes, capacity: int = 512) -> bytes:
        output, length = create_string_buffer(capacity), c_ulong(capacity)
        self.call(function, data, len(data), output, byref(length))
        return output.raw[: length.value]
