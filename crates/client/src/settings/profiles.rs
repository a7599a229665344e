//! The file of `CONCLAVE_PROFILES`, with a *profile* for each domain: its endpoints, its id, and
//! the caller's certificate.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use conclave_input::terminal::is_control;
use conclave_input::{Limit, read_text, syntax_error};
use conclave_pki::{RegionName, TlsFiles, domain::DomainId};
use serde::Deserialize;

use crate::endpoint::Endpoint;

/// A profile takes about 400 bytes.
const FILE_BYTES_MAX: usize = 64 * 1024;
const FILE: Limit = Limit::new("a file of profiles", FILE_BYTES_MAX);

/// The way to one domain. `K` is the type of the audit key, which only the command line uses.
#[derive(Clone)]
pub struct Profile<K> {
    /// The domain's name, which is the region in ARNs and in signatures.
    pub name: String,
    /// At least one.
    pub endpoints: Vec<Endpoint>,
    /// The domain that the nodes must prove to belong to.
    pub domain_id: DomainId,
    /// A relative path in the file begins at the directory of that file.
    pub tls: TlsFiles,
    /// Verifies the signature of the audit log.
    pub audit_key: Option<K>,
    /// The location of the audit archive: a URL, or a path that starts at the file of profiles.
    pub audit_archive: Option<String>,
}

/// At least one profile, sorted by name. No two profiles have the same domain id.
pub struct Profiles<K> {
    path: PathBuf,
    list: Vec<Profile<K>>,
}

impl<K: FromStr<Err: Display>> Profiles<K> {
    /// Reads and checks the file, but opens no certificate. The error is the message for people.
    pub fn load(path: &Path) -> Result<Self, String> {
        let text =
            read_text(path, FILE).map_err(|error| format!("the profiles are unusable: {error}"))?;
        let list = parse(&text, path.parent().unwrap_or(Path::new(""))).map_err(|problem| {
            format!("the profiles in {} are unusable: {problem}", path.display())
                .replace(is_control, "\u{fffd}")
        })?;
        Ok(Self { path: path.to_owned(), list })
    }

    /// In the order of the names.
    pub fn iter(&self) -> impl Iterator<Item = &Profile<K>> {
        self.list.iter()
    }

    /// The profile of the domain `name`. The error lists the known names.
    pub fn find(&self, name: &str) -> Result<&Profile<K>, String> {
        self.iter().find(|profile| profile.name == name).ok_or_else(|| {
            let (path, names) = (self.path.display(), self.names());
            format!("{path} has no profile for the domain {name:?}, only for {names}; correct the name, or add a table")
        })
    }

    /// Such as `eu, us`.
    pub fn names(&self) -> String {
        self.iter().map(|profile| profile.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}

/// A table of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table for a domain; begin the table with [NAME]")]
struct Table {
    endpoints: Vec<String>,
    domain_id: String,
    ca_cert: PathBuf,
    client_cert: PathBuf,
    client_key: PathBuf,
    audit_key: Option<String>,
    audit_archive: Option<String>,
}

fn parse<K: FromStr<Err: Display>>(text: &str, folder: &Path) -> Result<Vec<Profile<K>>, String> {
    let tables: BTreeMap<String, Table> =
        toml::from_str(text).map_err(|error: toml::de::Error| {
            syntax_error(text, error.span().unwrap_or_default().start, error.message())
        })?;
    let mut list: Vec<Profile<K>> = Vec::new();
    for (name, table) in tables {
        name.parse::<RegionName>().map_err(|error| format!("a table's name: {error}"))?;
        let profile: Profile<K> =
            parse_table(&name, table, folder).map_err(|problem| format!("[{name}] {problem}"))?;
        // Only the id keeps a request from the nodes of another domain.
        if let Some(twin) = list.iter().find(|known| known.domain_id == profile.domain_id) {
            return Err(format!(
                "[{}] and [{name}] have the same domain_id; give each domain its own id",
                twin.name
            ));
        }
        list.push(profile);
    }
    if list.is_empty() {
        return Err("the file has no profile; add a table such as [eu] for each domain".to_owned());
    }
    Ok(list)
}

fn parse_table<K: FromStr<Err: Display>>(
    name: &str,
    table: Table,
    folder: &Path,
) -> Result<Profile<K>, String> {
    let endpoints = table.endpoints.iter().map(|text| text.parse::<Endpoint>());
    let endpoints: Vec<_> =
        endpoints.collect::<Result<_, _>>().map_err(|error| format!("endpoints: {error}"))?;
    if endpoints.is_empty() {
        return Err("endpoints: the list is empty; name the API address of each node".to_owned());
    }
    let locate = |key: &str, path: PathBuf| match path.as_os_str().is_empty() {
        true => Err(format!("{key}: the path is empty; name a PEM file")),
        false => Ok(folder.join(path)),
    };
    let audit_key = table.audit_key.map(|text| text.trim().parse::<K>());
    Ok(Profile {
        name: name.to_owned(),
        endpoints,
        domain_id: table.domain_id.parse().map_err(|error| format!("domain_id: {error}"))?,
        tls: TlsFiles {
            ca: locate("ca_cert", table.ca_cert)?,
            cert: locate("client_cert", table.client_cert)?,
            key: locate("client_key", table.client_key)?,
        },
        audit_key: audit_key.transpose().map_err(|error| format!("audit_key: {error}"))?,
        audit_archive: table.audit_archive.map(|text| {
            match text.is_empty() || text.contains("://") {
                true => text,
                false => folder.join(text).display().to_string(),
            }
        }),
    })
}
