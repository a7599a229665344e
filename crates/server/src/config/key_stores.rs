//! `[key_stores.NAME]`: the token or the other KMS behind each key store. Only this file names a
//! module, so no caller of the API can make a node load code.

use std::collections::BTreeMap;
use std::path::PathBuf;

use conclave_hsm::PinSource;
use conclave_key_store::{
    CALLS_DEFAULT, CALLS_MAX, DeviceSettings, KmsStoreSettings, StoreSettings, TokenSettings,
};
use conclave_kms::key_stores::{ObjectLabel, StoreName};
use conclave_pki::domain::DomainId;
use conclave_seal::kms::KmsKeyArn;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::error::ConfigError;
use super::seal::Seal;
use super::seal::kms::KmsSection;
use super::token::RawToken;

/// Each store with a token costs a process.
const STORES_MAX: usize = 100;
/// The longest name of an account, in bytes.
const ACCOUNT_LEN_MAX: usize = 64;

/// The sections by name. The setting `provider` decides which other settings a section has.
pub(super) type RawKeyStores = BTreeMap<String, Table>;

/// Resolves the path of a file. `None` if it is in the data directory.
type Resolve<'a> = &'a dyn Fn(PathBuf) -> Option<PathBuf>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawTokenStore {
    module: PathBuf,
    token_label: Option<String>,
    token_serial: Option<String>,
    slot: Option<u64>,
    calls: Option<usize>,
}

pub(super) fn check_key_stores(
    raw: RawKeyStores,
    resolve: Resolve<'_>,
) -> Result<Vec<StoreSettings>, ConfigError> {
    if raw.len() > STORES_MAX {
        let value = format!("{} sections", raw.len());
        return Err(ConfigError::Value { key: "key_stores", value, expected: "takes at most 100" });
    }
    let mut stores = Vec::new();
    for (name, table) in raw {
        let name = StoreName::parse(&name).map_err(|error| ConfigError::Section {
            section: format!("key_stores.{name:?}"),
            problem: error.to_string(),
        })?;
        stores.push(Section(name).check(table, resolve)?);
    }
    Ok(stores)
}

/// Refuses a store that would put both halves of a key in one place, and hides the seal's PIN.
pub(super) fn check_against_node(
    stores: &mut [StoreSettings],
    seal: &Seal,
    own_domain: Option<DomainId>,
) -> Result<(), ConfigError> {
    for store in stores {
        let section = Section(store.name.clone());
        match (&mut store.device, &seal.pkcs11) {
            (DeviceSettings::Token(token), Some(sealing)) => {
                if token.module == sealing.module && token.token == sealing.token {
                    return Err(section.problem("has the token that seals this node, but a store's token gets cloned, and a seal's must not be; give the store a token of its own"));
                }
                if let PinSource::Env(variable) = &sealing.pin {
                    token.hidden_variables.push(variable.clone());
                }
            }
            (DeviceSettings::Token(_), None) => {}
            (DeviceSettings::Kms(remote), _) => {
                if let Some(id) = remote.kms.sealing_domain().filter(|id| Some(*id) == own_domain) {
                    let expected = "is this node's own domain, which would then hold both halves of each key; give the id of another domain";
                    return Err(section.refuse("domain_id", &id.to_string(), expected));
                }
            }
        }
    }
    Ok(())
}

struct Section(StoreName);

impl Section {
    fn check(self, mut table: Table, resolve: Resolve<'_>) -> Result<StoreSettings, ConfigError> {
        if let Some(setting) = table.keys().find(|key| *key == "pin" || key.starts_with("pin_")) {
            let expected = "is no setting, because the cluster keeps the PIN encrypted; remove the line, and pass the PIN to `conclave hsm connect`";
            return Err(self.refuse(setting, "(not shown)", expected));
        }
        let account = table.remove("account").map(|it| self.check_account(it)).transpose()?;
        let device = match table.contains_key("provider") {
            true => DeviceSettings::Kms(self.check_kms(table, resolve)?),
            false if table.contains_key("module") => {
                DeviceSettings::Token(self.check_token(table)?)
            }
            false => {
                return Err(self.problem("needs `module` for a token, or `provider` for a KMS"));
            }
        };
        Ok(StoreSettings { name: self.0, account, device })
    }

    fn check_account(&self, value: Value) -> Result<String, ConfigError> {
        let is_word = |text: &&str| {
            (1..=ACCOUNT_LEN_MAX).contains(&text.len())
                && text.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let expected = "takes the name or the 12 digits of an account, in quotes";
        let account = value.as_str().filter(is_word).map(str::to_owned);
        account.ok_or_else(|| self.refuse("account", &value.to_string(), expected))
    }

    fn check_token(&self, table: Table) -> Result<TokenSettings, ConfigError> {
        let RawTokenStore { module, token_label, token_serial, slot, calls } =
            self.parse(table.into())?;
        let (module, token) =
            RawToken { module, token_label, token_serial, slot }.check(&self.name())?;
        let calls = calls.unwrap_or(CALLS_DEFAULT);
        if !(1..=CALLS_MAX).contains(&calls) {
            let value = format!("{calls} (allowed: 1 to {CALLS_MAX})");
            return Err(self.refuse("calls", &value, "is out of range"));
        }
        Ok(TokenSettings { module, token, calls, hidden_variables: Vec::new() })
    }

    fn check_kms(
        &self,
        mut table: Table,
        resolve: Resolve<'_>,
    ) -> Result<KmsStoreSettings, ConfigError> {
        let others = table.remove("other_keys").map(|value| self.parse(value)).transpose()?;
        let others: BTreeMap<String, String> = others.unwrap_or_default();
        let resolve = |path: PathBuf| {
            let problem = format!(
                "{} must be outside data_dir, or an attacker with the disk could use the store",
                path.display()
            );
            resolve(path).ok_or_else(|| self.problem(&problem))
        };
        let kms = KmsSection { name: &self.name(), resolve: &resolve }
            .check(self.parse(table.into())?)?;
        self.check_key("key_arn", &kms.key)?;
        let mut other_keys = BTreeMap::new();
        for (name, text) in others {
            let setting = format!("other_keys.{name:.100}");
            let label = ObjectLabel::parse_in(&self.0, &name);
            let label = label.map_err(|error| self.problem(&format!("other_keys: {error}")))?;
            let expected = "takes the ARN of a key in the region of key_arn, and no alias";
            let key = text.parse().ok().filter(|key: &KmsKeyArn| key.region() == kms.key.region());
            let key = key.ok_or_else(|| self.refuse(&setting, &text, expected))?;
            self.check_key(&setting, &key)?;
            if label == ObjectLabel::default_of(&self.0) || other_keys.insert(label, key).is_some()
            {
                let expected = "has the label of another key; key_arn has the name `default`";
                return Err(self.refuse(&setting, &text, expected));
            }
        }
        Ok(KmsStoreSettings { kms, other_keys })
    }

    fn check_key(&self, setting: &str, key: &KmsKeyArn) -> Result<(), ConfigError> {
        if key.key_id().starts_with("mrk-") {
            let expected = "is a multi-region key, which could get a replica in this domain; use a single-region HMAC_256 key";
            return Err(self.refuse(setting, key.as_str(), expected));
        }
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self, value: Value) -> Result<T, ConfigError> {
        value.try_into().map_err(|error: toml::de::Error| {
            self.problem(&error.to_string().split_whitespace().collect::<Vec<_>>().join(" "))
        })
    }

    fn name(&self) -> String {
        format!("key_stores.{}", self.0)
    }

    fn problem(&self, problem: &str) -> ConfigError {
        ConfigError::Section { section: self.name(), problem: problem.to_owned() }
    }

    fn refuse(&self, setting: &str, value: &str, expected: &'static str) -> ConfigError {
        let key = format!("{}.{setting}", self.name());
        ConfigError::NestedValue { key, value: format!("{value:.500}"), expected }
    }
}
