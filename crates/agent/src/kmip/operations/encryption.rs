//! Encrypt and Decrypt. Each fetches the key anew, so the parent's state and policy apply to every
//! use, and the audit log has it.

use conclave_crypto::{Entropy, SystemEntropy};
use conclave_proto::record::StoredKeyState;
use zeroize::Zeroizing;

use super::cipher::{BLOCK_LEN, Cipher, Mode};
use super::context::{Context, id_item};
use crate::kmip::objects::{Attribute, attributes_of, find_value, rules};
use crate::kmip::wire::codes::{AES, object_type, usage};
use crate::kmip::wire::{Failure, Fields, Item, Reason, Result, Tag, Value, Version};

/// The plaintext and the additional data together. With more, the request to decrypt the result could
/// be too large.
const PLAINTEXT_BYTES_MAX: usize = 60 * 1024;

// Block Cipher Modes.
const CBC: u32 = 1;
const GCM: u32 = 9;
// Padding Methods.
const NO_PADDING: u32 = 1;
const PKCS5: u32 = 3;

/// The fields of both requests. Those of streaming are absent.
const FIELDS: [Tag; 6] = [
    Tag::UNIQUE_IDENTIFIER,
    Tag::CRYPTOGRAPHIC_PARAMETERS,
    Tag::DATA,
    Tag::IV_COUNTER_NONCE,
    Tag::AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA,
    Tag::AUTHENTICATED_ENCRYPTION_TAG,
];

#[derive(Clone, Copy)]
enum Direction {
    Encrypt,
    Decrypt,
}

/// A request whose key allows the use.
struct CipherRequest<'a> {
    id: String,
    key: Zeroizing<Vec<u8>>,
    parameters: Parameters,
    data: &'a [u8],
    iv: Option<&'a [u8]>,
    aad: &'a [u8],
    /// Empty, or of the full length.
    tag: &'a [u8],
}

/// The Cryptographic Parameters.
struct Parameters {
    mode: Mode,
    /// False if the client has forbidden a random IV.
    may_generate_iv: bool,
}

pub(super) async fn encrypt(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    let request = CipherRequest::prepare(context, payload, Direction::Encrypt).await?;
    if request.data.len() + request.aad.len() > PLAINTEXT_BYTES_MAX {
        return Err(invalid(&format!("Encrypt takes at most {PLAINTEXT_BYTES_MAX} bytes")));
    }
    let mode = request.parameters.mode;
    let random_iv = (request.iv.is_none() && request.parameters.may_generate_iv).then(|| {
        let mut iv = vec![0_u8; mode.iv_len()];
        SystemEntropy.fill(&mut iv);
        iv
    });
    let cipher = request.cipher(request.iv.or(random_iv.as_deref()))?;
    let output = cipher.encrypt(request.data).map_err(|_| {
        Reason::CryptographicFailure.because("without padding, the data must fill whole blocks")
    })?;
    // Older versions have no field for the tag, and their clients expect it after the ciphertext.
    let has_tag_field = mode == Mode::Gcm && context.version >= Version::V1_4;
    let (data, tag) = output.split_at(output.len() - if has_tag_field { BLOCK_LEN } else { 0 });
    let mut response = vec![id_item(&request.id), Item::new(Tag::DATA, data)];
    response.extend(random_iv.as_deref().map(|iv| Item::new(Tag::IV_COUNTER_NONCE, iv)));
    response.extend(has_tag_field.then(|| Item::new(Tag::AUTHENTICATED_ENCRYPTION_TAG, tag)));
    Ok(response)
}

pub(super) async fn decrypt(context: &Context<'_>, payload: Fields<'_>) -> Result<Vec<Item>> {
    let request = CipherRequest::prepare(context, payload, Direction::Decrypt).await?;
    let plaintext = request.cipher(request.iv)?.decrypt(&[request.data, request.tag].concat());
    let plaintext = plaintext.map_err(|_| {
        Reason::CryptographicFailure
            .because("the data does not decrypt with this key and these parameters")
    })?;
    Ok(vec![id_item(&request.id), Item::new(Tag::DATA, Value::Bytes(plaintext))])
}

impl<'a> CipherRequest<'a> {
    async fn prepare(
        context: &Context<'_>,
        payload: Fields<'a>,
        direction: Direction,
    ) -> Result<Self> {
        payload.allow_only(&FIELDS)?;
        let given: Option<Fields<'_>> = payload.optional(Tag::CRYPTOGRAPHIC_PARAMETERS)?;
        let iv: Option<&[u8]> = payload.optional(Tag::IV_COUNTER_NONCE)?;
        let data = bytes_or_empty(payload, Tag::DATA)?;
        let aad = bytes_or_empty(payload, Tag::AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA)?;
        let tag = bytes_or_empty(payload, Tag::AUTHENTICATED_ENCRYPTION_TAG)?;
        if ![0, BLOCK_LEN].contains(&tag.len()) {
            return Err(wrong_tag_len());
        }
        let id = context.target(payload)?;
        let key = context.parent.fetch(&id).await?;
        let attributes = attributes_of(&key.metadata);
        check_use(direction, key.metadata.state(), &attributes, context.now)?;
        let stored =
            attributes.iter().find(|it| it.name == rules::PARAMETERS).map(Attribute::fields);
        let parameters = Parameters::parse(given.or(stored).unwrap_or_default())?;
        Ok(Self { id, key: key.value, parameters, data, iv, aad, tag })
    }

    fn cipher<'b>(&'b self, iv: Option<&'b [u8]>) -> Result<Cipher<'b>> {
        let mode = self.parameters.mode;
        let iv = iv.filter(|iv| iv.len() == mode.iv_len()).ok_or_else(|| wrong_iv_len(mode))?;
        let is_authenticated = !self.aad.is_empty() || !self.tag.is_empty();
        if is_authenticated && mode != Mode::Gcm {
            return Err(invalid("CBC authenticates nothing; use GCM"));
        }
        Ok(Cipher { mode, key: &self.key, iv, aad: self.aad })
    }
}

impl Parameters {
    fn parse(fields: Fields<'_>) -> Result<Self> {
        if fields.optional::<u32>(Tag::CRYPTOGRAPHIC_ALGORITHM)?.is_some_and(|code| code != AES) {
            return Err(invalid("the algorithm must be AES"));
        }
        let padding: Option<u32> = fields.optional(Tag::PADDING_METHOD)?;
        let mode = match (fields.optional::<u32>(Tag::BLOCK_CIPHER_MODE)?, padding) {
            (Some(GCM), _) => Mode::Gcm,
            (Some(CBC), Some(PKCS5)) => Mode::PaddedCbc,
            (Some(CBC), Some(NO_PADDING)) => Mode::Cbc,
            _ => {
                return Err(invalid(
                    "the cryptographic parameters must name GCM, or CBC with the padding PKCS5 or None",
                ));
            }
        };
        let tag_len: Option<i32> = fields.optional(Tag::TAG_LENGTH)?;
        if mode == Mode::Gcm && tag_len.is_some_and(|len| len != BLOCK_LEN as i32) {
            return Err(wrong_tag_len());
        }
        // The standard counts the IV in bits, and OpenBao in bytes.
        let iv_bytes = mode.iv_len() as i32;
        let iv_len: Option<i32> = fields.optional(Tag::IV_LENGTH)?;
        if iv_len.is_some_and(|len| len != iv_bytes && len != 8 * iv_bytes) {
            return Err(wrong_iv_len(mode));
        }
        Ok(Self { mode, may_generate_iv: fields.optional::<bool>(Tag::RANDOM_IV)?.unwrap_or(true) })
    }
}

/// A revoked key still decrypts, so that its data can move to a new key.
fn check_use(
    direction: Direction,
    state: StoredKeyState,
    attributes: &[Attribute],
    now: i64,
) -> Result<()> {
    let date = |name: &str| match find_value(attributes, name) {
        Some(Value::DateTime(date)) => Some(*date),
        _ => None,
    };
    let has =
        |name: &str, code: u32| find_value(attributes, name) == Some(&Value::Enumeration(code));
    let is_aes_key =
        has(rules::OBJECT_TYPE, object_type::SYMMETRIC_KEY) && has(rules::ALGORITHM, AES);
    let bit = match direction {
        Direction::Encrypt => usage::ENCRYPT,
        Direction::Decrypt => usage::DECRYPT,
    };
    let mask = find_value(attributes, rules::USAGE_MASK);
    let problem = match direction {
        _ if !is_aes_key => "the object is no AES key",
        _ if !matches!(mask, Some(Value::Integer(mask)) if mask & bit != 0) => {
            "the key's usage mask does not allow this operation"
        }
        Direction::Encrypt if state != StoredKeyState::Active => "only an active key encrypts",
        Direction::Decrypt if state == StoredKeyState::PreActive => "the key is not active yet",
        Direction::Encrypt if date(rules::PROTECT_STOP_DATE).is_some_and(|stop| now > stop) => {
            "the key's Protect Stop Date has passed"
        }
        Direction::Decrypt if date(rules::PROCESS_START_DATE).is_some_and(|start| now < start) => {
            "the key's Process Start Date has not come"
        }
        _ => return Ok(()),
    };
    Err(Reason::PermissionDenied.because(problem))
}

/// Go's library leaves an empty byte string out.
fn bytes_or_empty(payload: Fields<'_>, tag: Tag) -> Result<&[u8]> {
    Ok(payload.optional::<&[u8]>(tag)?.unwrap_or_default())
}

fn wrong_iv_len(mode: Mode) -> Failure {
    invalid(&format!("this mode needs an IV of {} bytes", mode.iv_len()))
}

fn wrong_tag_len() -> Failure {
    invalid(&format!("the tag must have {BLOCK_LEN} bytes"))
}

fn invalid(message: &str) -> Failure {
    Reason::InvalidField.because(message)
}
