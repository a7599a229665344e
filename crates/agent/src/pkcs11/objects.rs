//! The description of a key pair and its certificates, with the attributes of PKCS#11 2.40.

use conclave_crypto::sha256;
use conclave_pkcs11_wire::{Attribute, Key, KeyName, Mechanism, Object, Value};
use cryptoki_sys::*;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey as ParsedKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::certificates::Certificate;
use super::mechanisms::list_mechanisms;
use super::public_key::{Algorithm, PublicKey};

const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
/// The values of `CKA_CERTIFICATE_CATEGORY`.
const TOKEN_USER: CK_ULONG = 1;
const AUTHORITY: CK_ULONG = 2;
const RSA_SECRETS: &[CK_ATTRIBUTE_TYPE] = &[
    CKA_PRIVATE_EXPONENT,
    CKA_PRIME_1,
    CKA_PRIME_2,
    CKA_EXPONENT_1,
    CKA_EXPONENT_2,
    CKA_COEFFICIENT,
];

/// `None` if the public key is malformed.
pub(super) fn describe_key(label: &str, key: &PublicKey, chain: &[Certificate]) -> Option<Key> {
    let name = KeyName { label: label.to_owned(), id: sha256(&[key.spki.as_slice()]) };
    let mechanisms = list_mechanisms(&key.algorithm);
    let subject = chain.first().map_or(&[][..], |certificate| certificate.subject.as_slice());
    let shared = key_attributes(label, key, subject)?;
    let mut objects = vec![
        private_key(shared.clone(), &key.algorithm, &mechanisms).into_object(),
        public_key(shared, &key.algorithm).into_object(),
    ];
    for (position, certificate) in chain.iter().enumerate() {
        objects.push(certificate_attributes(label, position, certificate).into_object());
    }
    Some(Key {
        name,
        key_bits: key.algorithm.key_bits() as CK_ULONG,
        output_len: key.algorithm.output_len(),
        // Tools pass over the mechanisms that run in the program's own process.
        mechanism_flags: mechanism_flags(&key.algorithm) | CKF_HW,
        mechanisms,
        objects,
    })
}

/// Keeps each certificate once in a shared token. A key's own copy wins, because Java names a key
/// after any certificate that has its id.
pub(super) fn drop_repeated_issuers(keys: &mut [Key]) {
    let is_issuer = |object: &Object| {
        object.value(CKA_CERTIFICATE_CATEGORY) == Some(&Value::Numbers(vec![AUTHORITY]))
    };
    let own = keys.iter().flat_map(|key| &key.objects).filter(|object| !is_issuer(object));
    let mut seen: Vec<_> = own.map(|object| object.value(CKA_VALUE).cloned()).collect();
    for key in keys {
        key.objects.retain(|object| {
            if !is_issuer(object) {
                return true;
            }
            let der = object.value(CKA_VALUE).cloned();
            let is_new = !seen.contains(&der);
            seen.push(der);
            is_new
        });
    }
}

fn mechanism_flags(algorithm: &Algorithm) -> CK_FLAGS {
    let on_curve = CKF_EC_F_P | CKF_EC_NAMEDCURVE | CKF_EC_UNCOMPRESS;
    match algorithm {
        Algorithm::RsaDecrypt(_) => CKF_DECRYPT,
        Algorithm::RsaSign(_) | Algorithm::Ed25519(_) => CKF_SIGN,
        Algorithm::Ecdsa(_) => CKF_SIGN | on_curve,
        Algorithm::Ecdh(_) => CKF_DERIVE | on_curve,
    }
}

fn has_function(algorithm: &Algorithm, function: CK_FLAGS) -> bool {
    mechanism_flags(algorithm) & function != 0
}

/// No object is private, because the token has no login. A certificate shares the id of its key.
fn object_attributes(label: &str, spki: &[u8]) -> Attributes {
    Attributes::default()
        .with_flags(&[CKA_TOKEN], true)
        .with_flags(&[CKA_PRIVATE, CKA_MODIFIABLE, CKA_COPYABLE, CKA_DESTROYABLE], false)
        .with_bytes(CKA_LABEL, label.as_bytes())
        .with_bytes(CKA_ID, &sha256(&[spki]))
        .with_bytes(CKA_PUBLIC_KEY_INFO, spki)
        .with_bytes(CKA_START_DATE, &[])
        .with_bytes(CKA_END_DATE, &[])
}

/// Programs read the public numbers from the private key too.
fn key_attributes(label: &str, key: &PublicKey, subject: &[u8]) -> Option<Attributes> {
    let (_, info) = SubjectPublicKeyInfo::from_der(&key.spki).ok()?;
    let attributes = object_attributes(label, &key.spki)
        .with_bytes(CKA_SUBJECT, subject)
        // GetPublicKey does not tell whether the key was imported.
        .with_flags(&[CKA_LOCAL], false)
        .with_flags(&[CKA_DERIVE], has_function(&key.algorithm, CKF_DERIVE))
        .with_number(CKA_KEY_GEN_MECHANISM, CK_UNAVAILABLE_INFORMATION);
    let (key_type, curve) = match key.algorithm {
        Algorithm::RsaSign(_) | Algorithm::RsaDecrypt(_) => {
            let ParsedKey::RSA(numbers) = info.parsed().ok()? else { return None };
            let attributes = attributes
                .with_number(CKA_KEY_TYPE, CKK_RSA)
                .with_number(CKA_MODULUS_BITS, key.algorithm.key_bits() as CK_ULONG)
                .with_bytes(CKA_MODULUS, without_sign(numbers.modulus))
                .with_bytes(CKA_PUBLIC_EXPONENT, without_sign(numbers.exponent));
            return Some(attributes);
        }
        Algorithm::Ecdsa(_) | Algorithm::Ecdh(_) => {
            (CKK_EC, info.algorithm.parameters.as_ref()?.data)
        }
        Algorithm::Ed25519(_) => (CKK_EC_EDWARDS, info.algorithm.algorithm.as_bytes()),
    };
    let attributes = attributes
        .with_number(CKA_KEY_TYPE, key_type)
        .with_bytes(CKA_EC_PARAMS, &encode_der(OBJECT_IDENTIFIER, curve))
        .with_bytes(CKA_EC_POINT, &encode_der(OCTET_STRING, &info.subject_public_key.data));
    Some(attributes)
}

fn private_key(shared: Attributes, algorithm: &Algorithm, mechanisms: &[Mechanism]) -> Attributes {
    let mut kinds: Vec<_> = mechanisms.iter().map(|mechanism| mechanism.kind).collect();
    kinds.dedup();
    let secrets: &[CK_ATTRIBUTE_TYPE] = match algorithm {
        Algorithm::RsaSign(_) | Algorithm::RsaDecrypt(_) => RSA_SECRETS,
        Algorithm::Ecdsa(_) | Algorithm::Ed25519(_) | Algorithm::Ecdh(_) => &[CKA_VALUE],
    };
    shared
        .with_number(CKA_CLASS, CKO_PRIVATE_KEY)
        .with_flags(&[CKA_SIGN], has_function(algorithm, CKF_SIGN))
        .with_flags(&[CKA_DECRYPT], has_function(algorithm, CKF_DECRYPT))
        .with_flags(&[CKA_SENSITIVE, CKA_ALWAYS_SENSITIVE, CKA_NEVER_EXTRACTABLE], true)
        .with_flags(&[CKA_EXTRACTABLE, CKA_ALWAYS_AUTHENTICATE], false)
        .with_flags(&[CKA_SIGN_RECOVER, CKA_UNWRAP, CKA_WRAP_WITH_TRUSTED], false)
        .with(&[CKA_ALLOWED_MECHANISMS], &Value::Numbers(kinds))
        .with(secrets, &Value::Sensitive)
}

/// The flags tell the purpose of the key. The program verifies and encrypts by itself.
fn public_key(shared: Attributes, algorithm: &Algorithm) -> Attributes {
    shared
        .with_number(CKA_CLASS, CKO_PUBLIC_KEY)
        .with_flags(&[CKA_VERIFY], has_function(algorithm, CKF_SIGN))
        .with_flags(&[CKA_ENCRYPT], has_function(algorithm, CKF_DECRYPT))
        .with_flags(&[CKA_VERIFY_RECOVER, CKA_WRAP, CKA_TRUSTED], false)
}

/// Only the key's own certificate has the key's label, which Java takes for the alias.
fn certificate_attributes(label: &str, position: usize, certificate: &Certificate) -> Attributes {
    let label = if position == 0 { label.to_owned() } else { format!("{label}-ca{position}") };
    object_attributes(&label, &certificate.spki)
        .with_number(CKA_CLASS, CKO_CERTIFICATE)
        .with_number(CKA_CERTIFICATE_TYPE, CKC_X_509)
        .with_number(CKA_CERTIFICATE_CATEGORY, if position == 0 { TOKEN_USER } else { AUTHORITY })
        .with_flags(&[CKA_TRUSTED], false)
        .with_bytes(CKA_SUBJECT, &certificate.subject)
        .with_bytes(CKA_ISSUER, &certificate.issuer)
        .with_bytes(CKA_SERIAL_NUMBER, &encode_der(INTEGER, &certificate.serial))
        .with_bytes(CKA_VALUE, &certificate.der)
}

#[derive(Clone, Default)]
struct Attributes(Vec<Attribute>);

impl Attributes {
    fn with(mut self, kinds: &[CK_ATTRIBUTE_TYPE], value: &Value) -> Self {
        self.0.extend(kinds.iter().map(|&kind| Attribute { kind, value: value.clone() }));
        self
    }

    fn with_flags(self, kinds: &[CK_ATTRIBUTE_TYPE], is_set: bool) -> Self {
        self.with(kinds, &Value::Bytes(vec![is_set.into()]))
    }

    fn with_number(self, kind: CK_ATTRIBUTE_TYPE, number: CK_ULONG) -> Self {
        self.with(&[kind], &Value::Numbers(vec![number]))
    }

    fn with_bytes(self, kind: CK_ATTRIBUTE_TYPE, bytes: &[u8]) -> Self {
        self.with(&[kind], &Value::Bytes(bytes.to_vec()))
    }

    fn into_object(self) -> Object {
        Object { attributes: self.0 }
    }
}

/// DER puts a zero before a high first bit, and PKCS#11 does not.
fn without_sign(integer: &[u8]) -> &[u8] {
    integer.strip_prefix(&[0]).unwrap_or(integer)
}

/// `content` is part of a key or of a chain, and so has less than 64 KiB.
fn encode_der(tag: u8, content: &[u8]) -> Vec<u8> {
    let [.., high, low] = content.len().to_be_bytes();
    let head: &[u8] = match content.len() {
        0..0x80 => &[tag, low],
        0x80..0x100 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [head, content].concat()
}
