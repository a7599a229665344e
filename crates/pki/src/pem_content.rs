//! Recognizes the content of a PEM file by its labels, for the error about a wrong file.

use conclave_input::pem_text;
use thiserror::Error;

const SWAPPED: &str = "check whether two paths are swapped";

/// The content of a PEM section. The text has the next step for someone who needed other content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PemContent {
    #[error("a certificate; {SWAPPED}")]
    Certificate,
    #[error("a certificate request; use the certificate that the CA has issued for it")]
    Request,
    #[error("a PKCS #7 bundle; convert it with `openssl pkcs7 -print_certs`")]
    Pkcs7,
    #[error("a private key; {SWAPPED}")]
    PrivateKey,
    #[error("a key with a passphrase; a key file must be decrypted first, with `openssl pkey`")]
    EncryptedKey,
    #[error("an OpenSSH key; use the files that were issued together")]
    OpenSshKey,
    #[error("a public key; use the files that were issued together")]
    PublicKey,
}

impl PemContent {
    /// What `pem` has in place of this content. `None` if it has this content, perhaps damaged, or
    /// nothing known.
    pub(crate) fn find_substitute(self, pem: &[u8]) -> Option<Self> {
        let pem = pem_text(pem);
        let sections = str::from_utf8(&pem).ok()?.split("-----BEGIN ").skip(1);
        let found: Vec<Self> = sections.filter_map(Self::of_section).collect();
        // A file with a key and its certificate is meant as either, so the key is the obstacle.
        let encrypted = found.iter().find(|it| **it == Self::EncryptedKey);
        encrypted.or(found.first()).copied().filter(|_| !found.contains(&self))
    }

    /// `section` begins with the label.
    fn of_section(section: &str) -> Option<Self> {
        let (label, body) = section.split_once("-----")?;
        Some(match label {
            "PKCS7" | "CMS" => Self::Pkcs7,
            "ENCRYPTED PRIVATE KEY" => Self::EncryptedKey,
            "OPENSSH PRIVATE KEY" => Self::OpenSshKey,
            // The older form of an encrypted key has the label of a plain key (RFC 1421).
            _ if body.trim_start().starts_with("Proc-Type: 4,ENCRYPTED") => Self::EncryptedKey,
            _ if label.ends_with("PRIVATE KEY") => Self::PrivateKey,
            _ if label.ends_with("PUBLIC KEY") => Self::PublicKey,
            _ if label.ends_with("CERTIFICATE REQUEST") => Self::Request,
            _ if label.ends_with("CERTIFICATE") => Self::Certificate,
            _ => return None,
        })
    }
}
