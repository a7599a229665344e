"""From the operator key to the material of a key version: steps 4 to 8 of "From shares to a plaintext"."""

from collections.abc import Sequence
from uuid import UUID

from .crypto import XWingKey, decrypt_xaes, derive
from .encoding import Message, format_time, u32, u64
from .errors import ReaderError, UnsupportedError, located, require
from .shares import OperatorKey
from .snapshot import Kind, Records, public_record

SYMMETRIC_DEFAULT = 1


class Keyring:
    """The records of a domain, with the domain keys that decrypt them."""

    def __init__(self, operator_keys: Sequence[OperatorKey], records: Records) -> None:
        self._domain_id = operator_keys[0].domain_id
        self._records = records
        operator_key, record = self._choose_operator_key(operator_keys)
        with located("root key"):
            root_keys = self._unwrap_root_keys(operator_key, record)
        with located("domain keys"):
            self._domain_keys = self._unwrap_domain_keys(root_keys)

    def find_material(self, key_id: UUID, version: int) -> bytes:
        with located(f"key {key_id}"):
            key = self._decrypt_record(Kind.KEY.record_id(key_id.bytes))
            if key is None:
                if tombstone := self._decrypt_record(Kind.TOMBSTONE.record_id(key_id.bytes)):
                    raise ReaderError(f"it was destroyed at {format_time(tombstone.integer(2))}")
                raise ReaderError("it is in neither the backup nor the journal")
            return select_material(key, version)

    def _choose_operator_key(self, operator_keys: Sequence[OperatorKey]) -> tuple[OperatorKey, Message]:
        """During a replacement of the shares, the record also has the previous generation."""
        current = public_record(self._records, Kind.OPERATOR_KEY)
        for record in (current, *current.messages(9)):
            for operator_key in operator_keys:
                if operator_key.generation == record.integer(1):
                    return operator_key, record
        raise ReaderError(f"the backup needs the shares of generation {current.integer(1)}; --backup chooses another")

    def _unwrap_root_keys(self, operator_key: OperatorKey, record: Message) -> dict[int, bytes]:
        if not record.has(13):
            raise UnsupportedError("an X25519 recovery key")
        recovery_key = XWingKey(operator_key.derive(b"conclave/hybrid-recovery/v1"))
        require(
            record.blob(4) == operator_key.derive(b"conclave/operator-check/v1")
            and record.blob(12)[-32:] == operator_key.public_identity_key
            and record.blob(13) == recovery_key.public_key,
            f"the record OperatorKey does not match the shares of generation {operator_key.generation}",
        )
        complete = public_record(self._records, Kind.SHARE_EPOCH)
        root_checks = {dealing.integer(1): dealing.blob(5) for dealing in (complete, *complete.messages(6))}
        root_keys = {}
        for wrap in record.messages(8):
            epoch = wrap.integer(1)
            info = b"conclave/root-wrap/v1" + self._domain_id + u64(operator_key.generation) + u64(epoch)
            root_keys[epoch] = recovery_key.decrypt(wrap.blob(2), info)
            root_check = derive(root_keys[epoch], b"conclave/root-check/v1", self._domain_id, u64(epoch))
            require(root_check == root_checks.get(epoch), "it does not match the root check")
        return root_keys

    def _unwrap_domain_keys(self, root_keys: dict[int, bytes]) -> dict[int, bytes]:
        record = public_record(self._records, Kind.DOMAIN_KEYS)
        wraps = record.messages(2)
        epochs = root_keys.keys() & {wrap.integer(2) for wrap in wraps if wrap.integer(1) == record.integer(1)}
        require(len(epochs) > 0, "the root key does not wrap the current one")
        epoch = max(epochs)
        wrap_key = derive(root_keys[epoch], b"conclave/domain-wrap/v1", self._domain_id, u64(epoch))
        domain_keys = {}
        for wrap in wraps:
            if wrap.integer(2) == epoch:
                key_epoch = wrap.integer(1, bits=32)
                aad = b"conclave/domain-key/v1" + self._domain_id + u32(key_epoch) + u64(epoch)
                domain_keys[key_epoch] = decrypt_xaes(wrap_key, wrap.blob(3), aad)
        return domain_keys

    def _decrypt_record(self, record_id: bytes) -> Message | None:
        if record_id not in self._records:
            return None
        encrypted = Message(self._records[record_id].blob)
        if encrypted.integer(1) != 1:
            raise UnsupportedError("encrypted records of another format than 1")
        key_epoch = encrypted.integer(2)
        require(key_epoch in self._domain_keys, f"its record needs domain key {key_epoch}, which is missing")
        aad = b"conclave/record/v1" + self._domain_id + record_id + u32(1)
        return Message(decrypt_xaes(self._domain_keys[key_epoch], encrypted.blob(3), aad))


def select_material(key: Message, version: int) -> bytes:
    """Returns the material of one version of a decrypted Key record."""
    if key.has(21):
        raise UnsupportedError("the keys of a key store")
    require(key.integer(9) == SYMMETRIC_DEFAULT, "it is not a symmetric encryption key")
    versions = key.messages(7)
    is_pending = key.has(15) and version == len(versions) + 1
    if is_pending or any(extra.integer(1) == version for extra in key.messages(17)):
        raise UnsupportedError("pending or extra key versions")
    require(1 <= version <= len(versions), f"version {version} is in neither the backup nor the journal")
    require(version > key.message(19).integer(4), f"version {version} decrypts only ciphertexts from Vault")
    material = versions[version - 1].blob(2)
    require(material != b"", f"the material of version {version} was deleted or has expired")
    return material
