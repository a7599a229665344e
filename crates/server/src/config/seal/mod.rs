//! `[seal]`: the protection of this node's share, and the settings of its HSM, KMS or key file.
//!
//! The *seal* encrypts the node's Shamir share of the root key on disk. With `operator`, k people
//! must unseal the node after each start. With `pkcs11`, a key in an HSM decrypts the share, with
//! `kms` a key in another KMS, and with `file` a key in a file on this machine.
//!
//! A stored share names its own seal. So `type = "operator"` may be combined with `[seal.pkcs11]`:
//! a node on its way back to operator shares needs the HSM until the share is rewrapped. A node
//! on its way to another KMS key has the old key in `[seal.previous_kms]`.

mod credential;
mod file;
pub(super) mod kms;

use std::path::{Path, PathBuf};

use conclave_hsm::{IvSource, PinSource, Settings};
use conclave_remote_kms::KmsSettings;
use conclave_seal::{SealId, SealKind};
use serde::Deserialize;

use self::credential::is_credential_name;
pub(crate) use self::file::KeySource;
use self::file::RawFile;
use self::kms::{KmsSection, RawKms, TrustedPath};
use crate::config::error::{ConfigError, Warnings};
use crate::config::token::{RawToken, exactly_one};

/// Longest name of a variable, bytes.
const NAME_LEN_MAX: usize = 64;

/// `[seal]` before validation.
#[derive(Debug, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawSeal {
    r#type: Option<RawKind>,
    pkcs11: Option<RawPkcs11>,
    kms: Option<RawKms>,
    previous_kms: Option<RawKms>,
    file: Option<RawFile>,
}

/// `[seal.pkcs11]` before validation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawPkcs11 {
    module: PathBuf,
    token_label: Option<String>,
    token_serial: Option<String>,
    slot: Option<u64>,
    pin_file: Option<PathBuf>,
    pin_env: Option<String>,
    pin_credential: Option<String>,
    iv: Option<RawIv>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RawIv {
    Node,
    Token,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RawKind {
    Operator,
    Pkcs11,
    Kms,
    File,
}

/// `[seal]`, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The seal for new shares. The section of this seal is always set.
    pub id: SealId,
    /// The HSM settings.
    pub pkcs11: Option<Settings>,
    /// `[seal.kms]`.
    pub kms: Option<KmsSettings>,
    /// Another key than in `kms`, which only shares from before a change still use.
    pub previous_kms: Option<KmsSettings>,
    /// `[seal.file]`, or its defaults under `type = "file"`.
    pub(crate) file: Option<KeySource>,
}

impl Seal {
    pub(super) fn check(
        raw: RawSeal,
        base_dir: &Path,
        trusted: TrustedPath<'_>,
        warnings: &mut Warnings,
    ) -> Result<Self, ConfigError> {
        let pkcs11 = raw.pkcs11.map(|raw| check_pkcs11(raw, base_dir)).transpose()?;
        let check_kms = |name, raw: Option<RawKms>| {
            raw.map(|raw| KmsSection { name, resolve: &|path| trusted(name, path) }.check(raw))
                .transpose()
        };
        let kms = check_kms("seal.kms", raw.kms)?;
        let previous_kms = check_kms("seal.previous_kms", raw.previous_kms)?;
        if let Some((new, _)) =
            kms.as_ref().zip(previous_kms.as_ref()).filter(|(new, old)| new.key == old.key)
        {
            return Err(ConfigError::Value {
                key: "seal.previous_kms.key_arn",
                value: new.key.to_string(),
                expected: "is also the key of [seal.kms]; for new credentials or endpoints, change only that section",
            });
        }
        let is_file = matches!(raw.r#type, Some(RawKind::File));
        let file = raw.file.or_else(|| is_file.then(RawFile::default));
        let file = file.map(|raw| KeySource::check(raw, trusted)).transpose()?;
        let lacks_section = |kind: SealKind, expected| {
            Err(ConfigError::Value { key: "seal.type", value: kind.as_str().to_owned(), expected })
        };
        let id = match (raw.r#type, &kms) {
            (None | Some(RawKind::Operator), _) => SealId::Operator,
            (Some(RawKind::File), _) => SealId::File,
            (Some(RawKind::Pkcs11), _) if pkcs11.is_some() => SealId::Pkcs11,
            (Some(RawKind::Pkcs11), _) => {
                let expected =
                    "needs a [seal.pkcs11] section: module, the token, and where its PIN is";
                return lacks_section(SealKind::Pkcs11, expected);
            }
            (Some(RawKind::Kms), Some(kms)) => SealId::Kms(kms.key.clone()),
            (Some(RawKind::Kms), None) => {
                let expected = "needs a [seal.kms] section: provider, key_arn, and the credentials";
                return lacks_section(SealKind::Kms, expected);
            }
        };
        if raw.r#type.is_none() && pkcs11.is_some() {
            warnings.add("seal.type", "is missing, so operators must unseal this node in spite of [seal.pkcs11]; write type = \"pkcs11\", or type = \"operator\"");
        } else if raw.r#type.is_none() && (kms.is_some() || previous_kms.is_some()) {
            warnings.add("seal.type", "is missing, so operators must unseal this node in spite of its KMS key; write type = \"kms\", or type = \"operator\"");
        } else if raw.r#type.is_none() && file.is_some() {
            warnings.add("seal.type", "is missing, so operators must unseal this node in spite of [seal.file]; write type = \"file\", or type = \"operator\"");
        }
        Ok(Self { id, pkcs11, kms, previous_kms, file })
    }

    /// The file with the key for new shares. `None` with another seal, or with a credential.
    pub fn key_file(&self) -> Option<&Path> {
        match (&self.id, &self.file) {
            (SealId::File, Some(KeySource::File(path))) => Some(path),
            _ => None,
        }
    }

    /// The configured KMS keys, each with the name of its section.
    pub(crate) fn kms_keys(&self) -> impl Iterator<Item = (&'static str, &KmsSettings)> {
        let sections = [("seal.kms", &self.kms), ("seal.previous_kms", &self.previous_kms)];
        sections.into_iter().filter_map(|(name, settings)| Some((name, settings.as_ref()?)))
    }
}

fn check_pkcs11(raw: RawPkcs11, base_dir: &Path) -> Result<Settings, ConfigError> {
    let RawPkcs11 { module, token_label, token_serial, slot, .. } = raw;
    let (module, token) =
        RawToken { module, token_label, token_serial, slot }.check("seal.pkcs11")?;
    let env = raw.pin_env.map(check_variable_name).transpose()?;
    let credential = raw.pin_credential.map(check_credential_name).transpose()?;
    let pin = exactly_one(
        "seal.pkcs11",
        "needs exactly one of pin_file, pin_env and pin_credential",
        [
            raw.pin_file.map(|path| PinSource::File(base_dir.join(path))),
            env.map(PinSource::Env),
            credential.map(PinSource::Credential),
        ],
    )?;
    let iv = match raw.iv {
        None | Some(RawIv::Node) => IvSource::Node,
        Some(RawIv::Token) => IvSource::Token,
    };
    Ok(Settings { module, token, pin, iv })
}

fn check_variable_name(text: String) -> Result<String, ConfigError> {
    let fits = (1..=NAME_LEN_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if fits {
        return Ok(text);
    }
    // Hide the value, which may be the PIN itself by mistake.
    Err(ConfigError::Value {
        key: "seal.pkcs11.pin_env",
        value: "(not shown)".to_owned(),
        expected: "takes the name of an environment variable (letters, digits and '_'), not the PIN",
    })
}

fn check_credential_name(text: String) -> Result<String, ConfigError> {
    if is_credential_name(&text) {
        return Ok(text);
    }
    Err(ConfigError::Value {
        key: "seal.pkcs11.pin_credential",
        value: "(not shown)".to_owned(),
        expected: "takes the name of a systemd credential (letters, digits, '.', '_' and '-'), not the PIN",
    })
}

#[cfg(test)]
mod tests {
    use conclave_hsm::TokenSelector;

    use super::*;

    fn parse(text: &str) -> Result<Seal, String> {
        let raw = toml::from_str(text).map_err(|error| error.to_string())?;
        Seal::check(raw, Path::new("/etc/conclave"), &|_, path| Ok(path), &mut Warnings::default())
            .map_err(|error| error.to_string())
    }

    const GOOD: &str = r#"
        type = "pkcs11"
        [pkcs11]
        module = "/usr/lib/softhsm/libsofthsm2.so"
        token_label = "n1"
        pin_file = "n1.pin"
    "#;

    #[test]
    fn operator_is_the_default_and_a_token_may_stand_beside_it() {
        assert_eq!(
            parse("").unwrap(),
            Seal { id: SealId::Operator, pkcs11: None, kms: None, previous_kms: None, file: None }
        );
        let back = parse(&GOOD.replace("type = \"pkcs11\"", "type = \"operator\"")).unwrap();
        assert_eq!(back.id, SealId::Operator);
        assert!(back.pkcs11.is_some());
    }

    #[test]
    fn a_token_is_named_once_and_its_pin_found_in_one_place() {
        let seal = parse(GOOD).unwrap();
        assert_eq!(seal.id, SealId::Pkcs11);
        let settings = seal.pkcs11.unwrap();
        assert_eq!(settings.token, TokenSelector::Label("n1".to_owned()));
        assert_eq!(settings.pin, PinSource::File("/etc/conclave/n1.pin".into()));
        assert_eq!(settings.iv, IvSource::Node);
        let other = parse(
            &GOOD
                .replace("token_label = \"n1\"", "slot = 3")
                .replace("pin_file = \"n1.pin\"", "pin_credential = \"hsm.pin\"\niv = \"token\""),
        );
        let settings = other.unwrap().pkcs11.unwrap();
        assert_eq!(settings.token, TokenSelector::Slot(3));
        assert_eq!(settings.pin, PinSource::Credential("hsm.pin".to_owned()));
        assert_eq!(settings.iv, IvSource::Token);
    }

    #[test]
    fn the_seal_file_has_one_source_for_its_key() {
        assert_eq!(parse("type = 'file'").unwrap().key_file(), Some(Path::new("seal.key")));
        let credential = parse("type = 'file'\nfile.key_credential = 'seal'").unwrap();
        assert_eq!(credential.file, Some(KeySource::Credential("seal".to_owned())));
        assert_eq!(credential.key_file(), None);
        let leaving = parse(&format!("{GOOD}\n[file]")).unwrap();
        assert!(leaving.file.is_some() && leaving.key_file().is_none());

        let both = parse("file = { key_file = 'a', key_credential = 'b' }").unwrap_err();
        assert!(both.contains("either key_file or key_credential"), "{both}");
        let key_itself = parse("file.key_credential = 'c2VjcmV0='").unwrap_err();
        assert!(key_itself.contains("key_credential") && !key_itself.contains("c2Vj"));
    }

    #[test]
    fn an_invalid_value_is_refused_with_its_key() {
        for (from, to, names) in [
            ("/usr/lib/softhsm/", "", "seal.pkcs11.module"),
            ("token_label = \"n1\"", "", "token_label, token_serial and slot"),
            ("token_label = \"n1\"", "token_label = \"n1\"\nslot = 1", "2 of them"),
            ("token_label = \"n1\"", "token_label = \"n1  \"", "seal.pkcs11.token_label"),
            ("token_label = \"n1\"", "token_serial = \"\"", "seal.pkcs11.token_serial"),
            ("pin_file = \"n1.pin\"", "", "pin_file, pin_env and pin_credential"),
            ("pin_file = \"n1.pin\"", "pin_file = \"p\"\npin_env = \"P\"", "2 of them"),
            ("pin_file = \"n1.pin\"", "pin_credential = \"../pin\"", "pin_credential"),
            ("pin_file = \"n1.pin\"", "pin = \"1234\"", "unknown field `pin`"),
            ("iv", "iv", "needs a [seal.pkcs11] section"),
        ] {
            let text =
                if from == "iv" { "type = \"pkcs11\"".to_owned() } else { GOOD.replace(from, to) };
            let error = parse(&text).unwrap_err();
            assert!(error.contains(names), "{error}");
        }
        let pin_itself = parse(&GOOD.replace("pin_file = \"n1.pin\"", "pin_env = \"12-34\""));
        let error = pin_itself.unwrap_err();
        assert!(error.contains("pin_env") && !error.contains("12-34"), "{error}");
    }
}
