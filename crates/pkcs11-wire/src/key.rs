//! The description of one key of the cluster, as PKCS#11 shows it.

use cryptoki_sys::{
    CK_ATTRIBUTE_TYPE, CK_FLAGS, CK_MECHANISM_TYPE, CK_RSA_PKCS_MGF_TYPE, CK_ULONG,
};

use crate::codec::{Reader, WireError, Writer};

/// The number of keys that one agent serves.
pub const KEYS_MAX: usize = 64;
/// The number of objects of a key.
pub const OBJECTS_MAX: usize = 16;
/// The size of the label's field in `CK_TOKEN_INFO`.
pub const LABEL_BYTES_MAX: usize = 32;
/// The limit on the mechanisms of a key, the attributes of an object, and the numbers of a value.
const ITEMS_MAX: usize = 64;
/// The largest value is a certificate.
const VALUE_BYTES_MAX: usize = 64 * 1024;

const BYTES: CK_ULONG = 1;
const NUMBERS: CK_ULONG = 2;
const SENSITIVE: CK_ULONG = 3;

/// A key pair with its certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// Names the key in a request.
    pub name: KeyName,
    /// The size of the modulus or the curve.
    pub key_bits: CK_ULONG,
    /// The length of a signature or a shared secret, or an upper bound for a plaintext.
    pub output_len: usize,
    /// The flags of every mechanism, with one of `CKF_SIGN`, `CKF_DECRYPT` and `CKF_DERIVE`.
    pub mechanism_flags: CK_FLAGS,
    /// Every accepted combination of a mechanism and its parameters.
    pub mechanisms: Vec<Mechanism>,
    /// The private key, the public key and the certificates.
    pub objects: Vec<Object>,
}

/// The identity of a key. It survives a restart of the agent only if the public key is the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyName {
    /// At most [`LABEL_BYTES_MAX`] bytes, and unique within the agent.
    pub label: String,
    /// The keys' `CKA_ID`: the SHA-256 of the SubjectPublicKeyInfo.
    pub id: [u8; 32],
}

/// A mechanism with its parameters. A parameter that the mechanism lacks is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mechanism {
    /// A constant `CKM_…`.
    pub kind: CK_MECHANISM_TYPE,
    /// The hash function of PSS and OAEP.
    pub hash: CK_MECHANISM_TYPE,
    /// The mask generation function of PSS and OAEP.
    pub mgf: CK_RSA_PKCS_MGF_TYPE,
    /// The bytes of salt in PSS.
    pub salt_len: CK_ULONG,
}

/// A key or a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Each kind occurs once.
    pub attributes: Vec<Attribute>,
}

/// An attribute of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// A constant `CKA_…`.
    pub kind: CK_ATTRIBUTE_TYPE,
    /// Has the type that PKCS#11 gives to `kind`.
    pub value: Value,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A text, a DER structure, a big integer or a `CK_BBOOL`.
    Bytes(Vec<u8>),
    /// One or more `CK_ULONG`, whose size and byte order depend on the program.
    Numbers(Vec<CK_ULONG>),
    /// A part of the private key, which the agent does not have.
    Sensitive,
}

impl Key {
    /// Whether the key has the mechanism, with any parameters.
    pub fn has_mechanism(&self, kind: CK_MECHANISM_TYPE) -> bool {
        self.mechanisms.iter().any(|mechanism| mechanism.kind == kind)
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            name: KeyName::read(reader)?,
            key_bits: reader.read_number()?,
            output_len: reader.read_len(VALUE_BYTES_MAX)?,
            mechanism_flags: reader.read_number()?,
            mechanisms: reader.read_list(ITEMS_MAX, Mechanism::read)?,
            objects: reader.read_list(OBJECTS_MAX, Object::read)?,
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        self.name.write(writer);
        writer.put_number(self.key_bits);
        writer.put_number(self.output_len);
        writer.put_number(self.mechanism_flags);
        writer.put_list(&self.mechanisms, Mechanism::write);
        writer.put_list(&self.objects, Object::write);
    }
}

impl KeyName {
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { label: reader.read_text(LABEL_BYTES_MAX)?, id: reader.read_array()? })
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.put_bytes(self.label.as_bytes());
        writer.put_array(&self.id);
    }
}

impl Mechanism {
    /// A mechanism without parameters.
    pub const fn plain(kind: CK_MECHANISM_TYPE) -> Self {
        Self { kind, hash: 0, mgf: 0, salt_len: 0 }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            kind: reader.read_number()?,
            hash: reader.read_number()?,
            mgf: reader.read_number()?,
            salt_len: reader.read_number()?,
        })
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        for number in [self.kind, self.hash, self.mgf, self.salt_len] {
            writer.put_number(number);
        }
    }
}

impl Object {
    /// `None` if the object lacks the attribute.
    pub fn value(&self, kind: CK_ATTRIBUTE_TYPE) -> Option<&Value> {
        let attribute = self.attributes.iter().find(|attribute| attribute.kind == kind)?;
        Some(&attribute.value)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { attributes: reader.read_list(ITEMS_MAX, Attribute::read)? })
    }

    fn write(&self, writer: &mut Writer) {
        writer.put_list(&self.attributes, Attribute::write);
    }
}

impl Attribute {
    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let kind = reader.read_number()?;
        let value = match reader.read_number()? {
            BYTES => Value::Bytes(reader.read_bytes(VALUE_BYTES_MAX)?.to_vec()),
            NUMBERS => Value::Numbers(reader.read_list(ITEMS_MAX, Reader::read_number)?),
            SENSITIVE => Value::Sensitive,
            _ => return Err(WireError::Malformed),
        };
        Ok(Self { kind, value })
    }

    fn write(&self, writer: &mut Writer) {
        writer.put_number(self.kind);
        match &self.value {
            Value::Bytes(bytes) => {
                writer.put_number(BYTES);
                writer.put_bytes(bytes);
            }
            Value::Numbers(numbers) => {
                writer.put_number(NUMBERS);
                writer.put_list(numbers, |number, writer| writer.put_number(*number));
            }
            Value::Sensitive => writer.put_number(SENSITIVE),
        }
    }
}
