//! Creates the objects of a key store, offline. A node never calls this code.

#![expect(clippy::disallowed_methods, reason = "imports a secret into a key store's token")]

use conclave_crypto::{Entropy, Secret, SystemEntropy, spki};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use cryptoki::types::Ulong;

use super::attributes::SECRET_LEN;
use super::login::FoundToken;
use super::public_key::PairKind;
use super::search::{find_handles, label_attribute};
use super::session::{Fingerprint, ObjectReport, Token};
use crate::description::TokenDescription;
use crate::error::{HsmError, classify_error};
use crate::label::KeyLabel;
use crate::settings::Settings;

const RSA_EXPONENT: [u8; 3] = [1, 0, 1];
const ED25519_OID: &[u8] = b"\x06\x03\x2b\x65\x70";
const ID_LEN: usize = 16;
/// The protections that some tokens lack, from the most to the least widespread.
const LOCKS: [(Attribute, &str); 3] = [
    (Attribute::Modifiable(false), "modifiable"),
    (Attribute::Copyable(false), "copyable"),
    (Attribute::Destroyable(false), "destroyable"),
];

/// What to create.
#[derive(Clone, Copy, Debug)]
pub enum NewObject<'a> {
    /// A secret that the token generates.
    Secret,
    /// A secret with this value of 32 bytes.
    ImportedSecret(&'a Secret),
    /// A pair that the token generates.
    Pair(PairKind),
}

/// A new object, as a node will see it.
#[derive(Clone, Debug)]
pub struct CreatedObject {
    /// The token that has it.
    pub token: TokenDescription,
    /// Its fingerprint and public key.
    pub report: ObjectReport,
    /// What the token does not prevent: `extractable`, `modifiable`, `copyable` and `destroyable`.
    pub weaknesses: Vec<&'static str>,
}

/// Generates a secret, or imports `value`. Returns its fingerprint.
///
/// # Errors
/// Those of [`create_object`].
pub fn create_secret(
    settings: &Settings,
    label: &KeyLabel,
    value: Option<&Secret>,
) -> Result<Fingerprint, HsmError> {
    let object = value.map_or(NewObject::Secret, NewObject::ImportedSecret);
    Ok(create_object(settings, label, object)?.report.fingerprint)
}

/// Creates an object that is sensitive and only signs, and uses it once.
///
/// # Errors
/// If the login fails, the label is taken, or the token cannot make such an object.
pub fn create_object(
    settings: &Settings,
    label: &KeyLabel,
    object: NewObject<'_>,
) -> Result<CreatedObject, HsmError> {
    let not_created = |reason| HsmError::NotCreated { label: label.clone(), reason };
    if matches!(object, NewObject::ImportedSecret(value) if value.len() != SECRET_LEN) {
        return Err(not_created(format!("a secret must have {SECRET_LEN} bytes")));
    }
    let token = log_in(settings)?;
    let failed = |error| classify_error(&error);
    let session = token.found.module.library().open_rw_session(token.found.slot).map_err(failed)?;
    for class in [ObjectClass::SECRET_KEY, ObjectClass::PRIVATE_KEY, ObjectClass::PUBLIC_KEY] {
        if !find_handles(&session, class, &[label_attribute(label)], 1).map_err(failed)?.is_empty()
        {
            return Err(HsmError::LabelTaken { label: label.clone() });
        }
    }
    let handle =
        create_with_locks(&session, label, object).map_err(|error| match failed(error) {
            HsmError::Refused { function, code } | HsmError::Failed { function, code } => {
                not_created(format!("{function} returns {code}"))
            }
            other => other,
        })?;
    let report = token.open_session().and_then(|reader| reader.examine(label));
    let unfit = |reason| HsmError::CreatedUnfit { label: label.clone(), reason };
    let report = report.map_err(|error| unfit(error.to_string()))?;
    let mut weaknesses = Vec::new();
    for (lock, weakness) in [(Attribute::Extractable(false), "extractable")].iter().chain(&LOCKS) {
        let wanted: [AttributeType; 1] = [lock.attribute_type()];
        if !session.get_attributes(handle, &wanted).is_ok_and(|found| found.contains(lock)) {
            weaknesses.push(*weakness);
        }
    }
    Ok(CreatedObject { token: token.description().clone(), report, weaknesses })
}

fn log_in(settings: &Settings) -> Result<Token, HsmError> {
    let pin = settings.pin.read()?;
    let found = FoundToken::find(&settings.module, &settings.token)?;
    if found.has_one_try_left {
        return Err(HsmError::PinLastTry { pin_source: settings.pin.clone() });
    }
    let session = found.module.library().open_rw_session(found.slot);
    let session = session.map_err(|error| classify_error(&error))?;
    match found.log_in(&session, &pin)? {
        true => Ok(Token::new(found, session)),
        false => Err(HsmError::PinRefused { pin_source: settings.pin.clone() }),
    }
}

/// Asks for as many of the [`LOCKS`] as the token accepts. Returns the secret or the private key.
fn create_with_locks(
    session: &Session,
    label: &KeyLabel,
    object: NewObject<'_>,
) -> Result<ObjectHandle, Error> {
    let mut id = vec![0; ID_LEN];
    SystemEntropy.fill(&mut id);
    let mut common = vec![Attribute::Token(true), label_attribute(label), Attribute::Id(id)];
    let required = common.len();
    common.extend(LOCKS.map(|(lock, _)| lock));
    loop {
        match create(session, &common, object) {
            Err(Error::Pkcs11(
                RvError::AttributeTypeInvalid
                | RvError::AttributeValueInvalid
                | RvError::AttributeReadOnly
                | RvError::TemplateInconsistent,
                _,
            )) if common.len() > required => drop(common.pop()),
            outcome => return outcome,
        }
    }
}

fn create(
    session: &Session,
    common: &[Attribute],
    object: NewObject<'_>,
) -> Result<ObjectHandle, Error> {
    let only_signs = [
        Attribute::Private(true),
        Attribute::Sensitive(true),
        Attribute::Extractable(false),
        Attribute::Sign(true),
        Attribute::Decrypt(false),
        Attribute::Unwrap(false),
        Attribute::Derive(false),
    ];
    let secret = |value: Attribute| {
        let own = [
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::GENERIC_SECRET),
            Attribute::Encrypt(false),
            Attribute::Wrap(false),
            Attribute::Verify(false),
            value,
        ];
        [&own, common, &only_signs].concat()
    };
    let kind = match object {
        NewObject::Secret => {
            let len = Attribute::ValueLen(SECRET_LEN.try_into()?);
            return session.generate_key(&Mechanism::GenericSecretKeyGen, &secret(len));
        }
        NewObject::ImportedSecret(value) => {
            return session.create_object(&secret(Attribute::Value(value.expose().to_vec())));
        }
        NewObject::Pair(kind) => kind,
    };
    let (mechanism, mut public) = match kind {
        PairKind::Rsa(size) => {
            let bits = Attribute::ModulusBits(Ulong::try_from(size.bits())?);
            let exponent = Attribute::PublicExponent(RSA_EXPONENT.to_vec());
            (Mechanism::RsaPkcsKeyPairGen, vec![bits, exponent])
        }
        PairKind::Ecdsa(curve) => {
            (Mechanism::EccKeyPairGen, vec![Attribute::EcParams(spki::curve_oid(curve).to_vec())])
        }
        PairKind::Ed25519 => {
            (Mechanism::EccEdwardsKeyPairGen, vec![Attribute::EcParams(ED25519_OID.to_vec())])
        }
    };
    // Nodes verify by themselves, and tpm2-pkcs11 ties `CKA_VERIFY` and `CKA_ENCRYPT` to other rights.
    public.push(Attribute::Wrap(false));
    public.extend_from_slice(common);
    let private = [common, &only_signs].concat();
    Ok(session.generate_key_pair(&mechanism, &public, &private)?.1)
}
