//! The file `NAME.setup`: the configuration and the certificates of one node, as TOML.
//!
//! The checksum finds accidents, such as a cut or edited copy. The checksum is no signature, so the
//! file needs a channel that protects its integrity, such as ssh.

use conclave_crypto::sha256;
use conclave_pki::NodeName;
use serde::{Deserialize, Serialize};

use crate::text::{SetupError, decode, parse_toml, refuse};

/// The limit on a setup file. A usual file has 3 KiB.
pub const SETUP_BYTES_MAX: usize = 256 * 1024;

const VERSION: u32 = 1;
const HEADER: &str = "# For `conclave cluster install`. Holds no secret. Do not edit.\n";
const ADVICE: &str = "give an unchanged file from `conclave cluster configure`";

/// Everything that a node needs besides its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetupFile {
    /// The name in the certificate.
    pub node: NodeName,
    /// The text of `conclave.toml`.
    pub config: String,
    /// The node's certificate and any intermediates, as PEM.
    pub certificate: String,
    /// The trusted CAs, as PEM.
    pub ca: String,
}

#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct RawSetupFile {
    version: u32,
    node: String,
    config: String,
    certificate: String,
    ca: String,
    sha256: String,
}

impl SetupFile {
    /// Parses a file, and compares its checksum.
    ///
    /// # Errors
    /// If the file is too large, damaged or of another version, or holds a private key.
    pub fn parse(bytes: &[u8]) -> Result<Self, SetupError> {
        let text = decode(bytes, SETUP_BYTES_MAX)?;
        let advise = |error: SetupError| SetupError(format!("{error}; {ADVICE}"));
        let Versioned { version } = parse_toml(&text).map_err(advise)?;
        if version != VERSION {
            return refuse(format!(
                "the file has the version {version}, not {VERSION}; install the same release on all machines"
            ));
        }
        let raw: RawSetupFile = parse_toml(&text).map_err(advise)?;
        let node = raw.node.parse().map_err(|error| SetupError(format!("{error}; {ADVICE}")))?;
        let file = Self { node, config: raw.config, certificate: raw.certificate, ca: raw.ca };
        if file.checksum() != raw.sha256 {
            return refuse(format!("the checksum does not match; {ADVICE}"));
        }
        file.check_no_secret()?;
        Ok(file)
    }

    /// The text of the file.
    ///
    /// # Errors
    /// If a part holds a private key, or the file would be too large for [`Self::parse`].
    pub fn to_text(&self) -> Result<String, SetupError> {
        self.check_no_secret()?;
        let raw = RawSetupFile {
            version: VERSION,
            node: self.node.to_string(),
            config: self.config.clone(),
            certificate: self.certificate.clone(),
            ca: self.ca.clone(),
            sha256: self.checksum(),
        };
        let body = toml::to_string(&raw).map_err(|error| SetupError(error.to_string()))?;
        let text = format!("{HEADER}{body}");
        if text.len() > SETUP_BYTES_MAX {
            return refuse(format!(
                "the setup file would have more than {SETUP_BYTES_MAX} bytes; keep only the cluster's CAs in the CA file"
            ));
        }
        if decode(text.as_bytes(), SETUP_BYTES_MAX)? != text {
            return refuse("a line of a setting begins with a byte order mark; remove the mark");
        }
        Ok(text)
    }

    fn checksum(&self) -> String {
        let parts: [&str; 4] = [self.node.as_ref(), &self.config, &self.certificate, &self.ca];
        let digests = parts.map(|part| sha256(&[part.as_bytes()]));
        hex::encode(sha256(&[digests.as_flattened()]))
    }

    /// Some CAs deliver a key and its certificate in a single file.
    fn check_no_secret(&self) -> Result<(), SetupError> {
        let parts =
            [("configuration", &self.config), ("certificate", &self.certificate), ("CA", &self.ca)];
        match parts.iter().find(|(_, text)| text.contains("PRIVATE KEY-----")) {
            Some((name, _)) => refuse(format!(
                "the {name} file holds a private key, which must not travel; remove the key from the file"
            )),
            None => Ok(()),
        }
    }
}
