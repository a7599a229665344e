//! The texts that a packed entry names by a number.
//!
//! Stored entries depend on each position. A new item goes to the end of its table, and needs a new
//! feature level.

/// The most gaps of a template.
pub(super) const GAPS_MAX: usize = 3;

/// Texts with gaps: a gap follows each part. The writer takes the first template that matches.
pub(super) const TEMPLATES: &[&[&str]] = &[
    &["arn:aws:kms:", ":", ":key/mrk-"],
    &["arn:aws:kms:", ":", ":key/"],
    &["arn:aws:kms:", ":", ":alias/"],
    &["arn:aws:iam::", ":user/"],
    &["arn:aws:iam::", ":role/"],
    &["role:", "/", "#"],
    &["key-policy#"],
    &["grant:"],
    &["alias/"],
    &["kms:EncryptionContext:"],
    &["kms:"],
    &["aws:PrincipalTag/"],
    &["aws:ResourceTag/"],
    &["DestinationEncryptionContext."],
];

/// Whole texts and gaps of the requests that use a key. Other requests are rare.
pub(super) const WORDS: &[&str] = &[
    // Actions that use a key.
    "Encrypt",
    "Decrypt",
    "ReEncrypt",
    "GenerateDataKey",
    "GenerateDataKeyWithoutPlaintext",
    "GenerateDataKeyPair",
    "GenerateDataKeyPairWithoutPlaintext",
    "GenerateRandom",
    "GenerateMac",
    "VerifyMac",
    "Sign",
    "Verify",
    "DeriveSharedSecret",
    "GetPublicKey",
    "DescribeKey",
    "ReEncryptFrom",
    "ReEncryptTo",
    // The names of their parameters.
    "KeyId",
    "EncryptionAlgorithm",
    "SourceKeyId",
    "SourceEncryptionAlgorithm",
    "DestinationKeyId",
    "DestinationEncryptionAlgorithm",
    "NumberOfBytes",
    "KeyPairSpec",
    "MacAlgorithm",
    "SigningAlgorithm",
    "MessageType",
    "ProxyAddress",
    "CiphertextFormat",
    // The values of their parameters.
    "SYMMETRIC_DEFAULT",
    "RSAES_OAEP_SHA_256",
    "HMAC_SHA_256",
    "ECDSA_SHA_256",
    "ECDSA_SHA_384",
    "RSASSA_PSS_SHA_256",
    "RSASSA_PKCS1_V1_5_SHA_256",
    "RAW",
    "DIGEST",
    "32",
    "transit",
    "true",
    "false",
    // Roles and statements.
    "operator",
    "key-administrator",
    "key-importer",
    "key-user",
    "auditor",
    "built-in",
    "0",
    "1",
    "default:deny",
    "key-policy#Enable IAM User Permissions",
    // Condition keys. A template adds the prefix `kms:`.
    "aws:SourceIp",
    "aws:PrincipalArn",
    "aws:SecureTransport",
    "aws:CurrentTime",
    "aws:username",
    "conclave:NodeRegion",
    "conclave:MfaAge",
    "conclave:Roles",
    "EncryptionContextKeys",
    "ResourceAliases",
    "RequestAlias",
    "KeySpec",
    "CallerAccount",
    // The default account and the default domain.
    "000000000000",
    "local",
];

/// The words that follow [`WORDS`] in [`Dictionary::WithKeyVersions`].
pub(super) const VERSION_WORDS: &[&str] =
    &["KeyVersion", "SourceKeyVersion", "DestinationKeyVersion"];

/// The words that a writer may use. A reader knows all of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dictionary {
    /// The words that every reader of packed entries knows.
    #[default]
    Original,
    /// Also the names of the parameters with a key's version.
    WithKeyVersions,
}

impl Dictionary {
    /// The number of the word `text`.
    pub(super) fn find(self, text: &[u8]) -> Option<u8> {
        let found = find_word(text);
        if found.is_some() || self == Self::Original {
            return found;
        }
        let position = VERSION_WORDS.iter().position(|word| word.as_bytes() == text)?;
        Some((WORDS.len() + position) as u8)
    }
}

/// A hash table with linear probing, whose slots hold positions in [`WORDS`]. Not a stored format.
static WORD_SLOTS: [Option<u8>; 256] = {
    let mut slots: [Option<u8>; 256] = [None; 256];
    let mut position = 0;
    while position < WORDS.len() {
        let mut slot = first_slot(WORDS[position].as_bytes());
        while slots[slot as usize].is_some() {
            slot = slot.wrapping_add(1);
        }
        slots[slot as usize] = Some(position as u8);
        position += 1;
    }
    slots
};

/// The position of `text` in [`WORDS`].
pub(super) fn find_word(text: &[u8]) -> Option<u8> {
    let mut slot = first_slot(text);
    // There are fewer words than slots, so an empty slot ends the search.
    loop {
        let position = WORD_SLOTS[usize::from(slot)]?;
        if WORDS[usize::from(position)].as_bytes() == text {
            return Some(position);
        }
        slot = slot.wrapping_add(1);
    }
}

const fn first_slot(text: &[u8]) -> u8 {
    let [first, ..] = text else { return 0 };
    let last = text[text.len() - 1];
    (text.len() as u8).wrapping_mul(29).wrapping_add(first.wrapping_mul(7)).wrapping_add(last)
}
