//! The names of mounts and keys, and their aliases.
//!
//! ```text
//! transit, my.key              alias/transit/my//key
//! transit, signer, version 2   alias/transit/signer/-v2
//! ```
//! An alias has no dots, so a dot becomes two slashes. A segment neither begins nor ends with a dot
//! or a hyphen, so different names never share an alias.

use std::fmt;
use std::str::FromStr;

use conclave_kms::VERSIONS_MAX;

/// An alias has 256 characters, and the longest version takes 6.
const ALIAS_BYTES_MAX: usize = 250;
const SEGMENT_RULE: &str = "use letters, digits and _, and between them also - and .";

/// The path of a transit engine, without outer slashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount(String);

impl Mount {
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of the key that `alias` stands for, if the alias belongs to this mount.
    pub(crate) fn find_name(&self, alias: &str) -> Option<String> {
        let path = alias.strip_prefix("alias/")?.replace("//", ".");
        let name = path.strip_prefix(&self.0)?.strip_prefix('/')?;
        is_segment(name).then(|| name.to_owned())
    }
}

impl FromStr for Mount {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let path = text.trim_matches('/');
        if !path.split('/').all(is_segment) {
            return Err(format!("invalid mount; {SEGMENT_RULE}"));
        }
        match path.split('/').next() {
            Some("auth" | "sys") => {
                Err("Vault's clients reserve auth and sys; choose another mount".to_owned())
            }
            _ => Ok(Self(path.to_owned())),
        }
    }
}

/// A key in a mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyName {
    pub(crate) mount: Mount,
    name: String,
}

impl KeyName {
    /// Checks the characters and the length. The error has the rule.
    pub fn new(mount: &Mount, name: &str) -> Result<Self, String> {
        if !is_segment(name) {
            return Err(format!("invalid key name; {SEGMENT_RULE}"));
        }
        let key = Self { mount: mount.clone(), name: name.to_owned() };
        if key.alias().len() > ALIAS_BYTES_MAX {
            return Err(format!(
                "the key name is too long: alias/MOUNT/NAME may have {ALIAS_BYTES_MAX} characters, and a dot counts twice"
            ));
        }
        Ok(key)
    }

    /// The inverse of [`Self::alias`].
    pub fn from_alias(alias: &str) -> Option<Self> {
        let path = alias.strip_prefix("alias/")?.replace("//", ".");
        let (mount, name) = path.rsplit_once('/')?;
        let mount: Mount = mount.parse().ok()?;
        Self::new(&mount, name).ok().filter(|key| key.alias() == alias)
    }

    /// The alias of the key, or of its latest version.
    pub fn alias(&self) -> String {
        format!("alias/{}/{}", self.mount.0, self.name).replace('.', "//")
    }

    /// The alias of one version of a key that is not symmetric.
    pub fn version_alias(&self, version: u32) -> String {
        format!("{}/-v{version}", self.alias())
    }

    /// The inverse of [`Self::version_alias`].
    pub(crate) fn find_version(&self, alias: &str) -> Option<u32> {
        let version = alias.rsplit_once("/-v")?.1.parse().ok()?;
        ((1..=VERSIONS_MAX).contains(&version) && alias == self.version_alias(version))
            .then_some(version)
    }

    /// The version of the key that has `aliases`. `None` before the first rotation, which gives
    /// version 1 its own alias.
    pub fn find_version_among(&self, aliases: &[String]) -> Option<u32> {
        aliases.iter().filter_map(|alias| self.find_version(alias)).max()
    }
}

/// Only the name, without the mount.
impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

pub(super) fn is_segment(text: &str) -> bool {
    let is_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    text.starts_with(is_word)
        && text.ends_with(is_word)
        && text.chars().all(|letter| is_word(letter) || "-.".contains(letter))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn no_two_names_or_versions_share_an_alias() {
        let mut paths = vec![String::new()];
        let mut aliases = HashSet::new();
        for _ in 0..7 {
            paths = paths
                .iter()
                .flat_map(|path| ["v1", ".", "-", "/"].map(|part| format!("{path}{part}")))
                .collect();
            for (path, name) in paths.iter().filter_map(|path| path.rsplit_once('/')) {
                let Some(mount) = path.parse::<Mount>().ok().filter(|mount| mount.0 == path) else {
                    continue;
                };
                let Ok(key) = KeyName::new(&mount, name) else { continue };
                assert!(
                    aliases.insert(key.alias()) && aliases.insert(key.version_alias(1)),
                    "{key:?}"
                );
                assert_eq!(mount.find_name(&key.alias()).as_deref(), Some(name));
                assert_eq!(mount.find_name(&key.version_alias(1)), None);
                assert_eq!(KeyName::from_alias(&key.alias()).as_ref(), Some(&key));
                assert_eq!(KeyName::from_alias(&key.version_alias(1)), None);
            }
        }
        assert!(aliases.contains("alias/v1/v1//-v1") && aliases.contains("alias/v1/v1/-v1"));
    }
}
