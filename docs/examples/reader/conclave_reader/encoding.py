"""Bounded file reads, text, times, big-endian fields, checksummed frames and protobuf."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

from .errors import ReaderError, require

KIB = 1024
MIB = 1024 * KIB

VARINT = 0
FIXED64 = 1
LENGTH_DELIMITED = 2
FIXED32 = 5


def read_file(path: Path, bytes_max: int) -> bytes:
    with path.open("rb") as file:
        data = file.read(bytes_max + 1)
    require(len(data) <= bytes_max, f"the file exceeds the limit of {bytes_max:,} bytes")
    return data


def decode_text(data: bytes, *, allow_bom: bool = False) -> str:
    try:
        return data.decode("utf-8-sig" if allow_bom else "utf-8")
    except UnicodeDecodeError:
        raise ReaderError("the text is not UTF-8") from None


def format_time(time_ms: int, pattern: str = "%Y-%m-%dT%H:%M:%SZ") -> str:
    try:
        return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=time_ms)).strftime(pattern)
    except OverflowError:
        raise ReaderError(f"the time {time_ms} is out of range") from None


def u32(number: int) -> bytes:
    return number.to_bytes(4)


def u64(number: int) -> bytes:
    return number.to_bytes(8)


class Cursor:
    """Reads consecutive fields, and refuses to read beyond the end."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.offset = 0

    def at_end(self) -> bool:
        return self.offset == len(self.data)

    def take(self, length: int) -> bytes:
        require(self.offset + length <= len(self.data), "the data ends too early")
        self.offset += length
        return self.data[self.offset - length : self.offset]

    def integer(self, length: int) -> int:
        return int.from_bytes(self.take(length))

    def field(self) -> bytes:
        """Reads a u16 length and that many bytes."""
        return self.take(self.integer(2))

    def varint(self) -> int:
        number = 0
        for shift in range(0, 64, 7):
            byte = self.integer(1)
            number |= (byte & 0x7F) << shift
            if byte < 0x80 and number < 2**64:
                return number
        raise ReaderError("a protobuf integer exceeds 64 bits")


class Message:
    """A protobuf message without a schema. Callers ask for fields by number, and absent fields have their default."""

    def __init__(self, data: bytes) -> None:
        self.fields: dict[int, list[int | bytes]] = {}
        cursor = Cursor(data)
        while not cursor.at_end():
            number, wire_type = divmod(cursor.varint(), 8)
            value: int | bytes
            if wire_type == VARINT:
                value = cursor.varint()
            elif wire_type == LENGTH_DELIMITED:
                value = cursor.take(cursor.varint())
            elif wire_type in (FIXED64, FIXED32):
                value = int.from_bytes(cursor.take(8 if wire_type == FIXED64 else 4), "little")
            else:
                raise ReaderError(f"the protobuf wire type {wire_type} is invalid")
            self.fields.setdefault(number, []).append(value)

    def has(self, number: int) -> bool:
        return number in self.fields

    def integer(self, number: int, bits: int = 64) -> int:
        value = self.fields.get(number, [0])[-1]
        if not isinstance(value, int) or value >> bits:
            raise ReaderError(f"protobuf field {number} is not an integer of {bits} bits")
        return value

    def packed_integers(self, number: int) -> list[int]:
        cursor = Cursor(self.blob(number))
        values = []
        while not cursor.at_end():
            values.append(cursor.varint())
        return values

    def blobs(self, number: int) -> list[bytes]:
        values = self.fields.get(number, [])
        blobs = [value for value in values if isinstance(value, bytes)]
        require(len(blobs) == len(values), f"protobuf field {number} is not a byte string")
        return blobs

    def blob(self, number: int) -> bytes:
        return self.blobs(number)[-1] if self.has(number) else b""

    def text(self, number: int) -> str:
        return decode_text(self.blob(number))

    def message(self, number: int) -> "Message":
        return Message(self.blob(number))

    def messages(self, number: int) -> list["Message"]:
        return [Message(blob) for blob in self.blobs(number)]


def encode_field(number: int, value: int | bytes) -> bytes:
    """Encodes one protobuf field, even if it has the default value."""
    if isinstance(value, int):
        return _encode_varint(number << 3 | VARINT) + _encode_varint(value)
    return _encode_varint(number << 3 | LENGTH_DELIMITED) + _encode_varint(len(value)) + value


def read_frames(cursor: Cursor, payload_bytes_max: int) -> Iterator[Message]:
    """Reads the frames of a snapshot or an audit segment ("Segment files")."""
    while not cursor.at_end():
        length = cursor.integer(4)
        require(length <= payload_bytes_max, f"a frame exceeds the limit of {payload_bytes_max:,} bytes")
        checksum = cursor.integer(4)
        payload = cursor.take(length)
        require(crc32c(payload) == checksum, "a frame has a wrong checksum")
        yield Message(payload)


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = _CRC32C_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def _crc32c_table_entry(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


_CRC32C_TABLE = [_crc32c_table_entry(byte) for byte in range(256)]


def _encode_varint(number: int) -> bytes:
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)
