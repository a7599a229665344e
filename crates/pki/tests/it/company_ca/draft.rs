//! Builds certificates with any extensions, valid or not.

use std::time::SystemTime;

use conclave_pki::{IdentityKind, MaterialError, TlsMaterial};
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, DnType, Issuer, KeyPair};
use rustls_pki_types::CertificateDer;

use crate::common::{DAY, HOST};

pub(super) const CLUSTER: &str = "kms.example.org";

pub(super) const DIGITAL_SIGNATURE: u8 = 0x80;
pub(super) const KEY_ENCIPHERMENT: u8 = 0x20;
pub(super) const CERT_SIGN: u8 = 0x04;
pub(super) const CRL_SIGN: u8 = 0x02;
pub(super) const SERVER_AUTH: u8 = 1;
pub(super) const CLIENT_AUTH: u8 = 2;

/// A certificate before its signature. Its subject is `O=…, CN=…`.
#[derive(Clone)]
pub(super) struct Draft(CertificateParams);

/// A certificate with its key, and with the intermediate CAs above it.
pub(super) struct Issued {
    params: CertificateParams,
    pub(super) key: KeyPair,
    /// For a root, only the root.
    pub(super) chain: Vec<CertificateDer<'static>>,
    is_root: bool,
}

impl Draft {
    pub(super) fn ca(name: &str) -> Self {
        Self::named(name).basic_constraints(true, None)
    }

    pub(super) fn node(name: &str) -> Self {
        Self::named(name).names(&[uri(&format!("spiffe://{CLUSTER}/node/{name}")), dns(HOST)])
    }

    pub(super) fn client(name: &str) -> Self {
        Self::named(name).names(&[uri(&format!("spiffe://{CLUSTER}/client/{name}"))])
    }

    pub(super) fn named(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Example Bank");
        params.distinguished_name.push(DnType::CommonName, name);
        Self(params)
    }

    pub(super) fn organization(mut self, name: &str) -> Self {
        self.0.distinguished_name.push(DnType::OrganizationName, name);
        self
    }

    pub(super) fn without_subject(mut self) -> Self {
        self.0.distinguished_name = DistinguishedName::new();
        self
    }

    pub(super) fn expired(mut self) -> Self {
        self.0.not_after = (SystemTime::now() - DAY).into();
        self
    }

    pub(super) fn names(self, names: &[Vec<u8>]) -> Self {
        self.set(17, false, sequence(names))
    }

    pub(super) fn key_usage(self, bits: u8) -> Self {
        self.set(15, true, der(0x03, &[bits.trailing_zeros() as u8, bits]))
    }

    pub(super) fn extended_key_usage(self, usages: &[u8]) -> Self {
        let oid = |usage: &u8| der(0x06, &[0x2b, 6, 1, 5, 5, 7, 3, *usage]);
        self.set(37, false, sequence(&usages.iter().map(oid).collect::<Vec<_>>()))
    }

    pub(super) fn basic_constraints(self, is_ca: bool, path_len: Option<u8>) -> Self {
        let members = [is_ca.then(|| der(0x01, &[0xff])), path_len.map(|len| der(0x02, &[len]))];
        self.set(19, true, sequence(&members.map(Option::unwrap_or_default)))
    }

    pub(super) fn constraints(self, permitted: &[Vec<u8>], excluded: &[Vec<u8>]) -> Self {
        let list = |tag, bases: &[Vec<u8>]| {
            let subtrees: Vec<u8> = bases.iter().flat_map(|base| der(0x30, base)).collect();
            if bases.is_empty() { Vec::new() } else { der(tag, &subtrees) }
        };
        self.set(30, true, sequence(&[list(0xa0, permitted), list(0xa1, excluded)]))
    }

    pub(super) fn critical_policy(self) -> Self {
        self.set(32, true, sequence(&[sequence(&[der(0x06, &[0x2a, 3, 4])])]))
    }

    /// Adds the extension 1.2.3.4, even for a second time.
    pub(super) fn unknown_extension(self, is_critical: bool) -> Self {
        self.add(&[1, 2, 3, 4], is_critical, der(0x05, &[]))
    }

    /// Adds or replaces the extension 2.5.29.`number`.
    pub(super) fn set(mut self, number: u64, is_critical: bool, value: Vec<u8>) -> Self {
        let oid = [2, 5, 29, number];
        self.0.custom_extensions.retain(|extension| extension.oid_components().ne(oid));
        self.add(&oid, is_critical, value)
    }

    fn add(mut self, oid: &[u64], is_critical: bool, value: Vec<u8>) -> Self {
        let mut extension = CustomExtension::from_oid_content(oid, value);
        extension.set_criticality(is_critical);
        self.0.custom_extensions.push(extension);
        self
    }

    pub(super) fn self_signed(self) -> Issued {
        let key = KeyPair::generate().unwrap();
        let chain = vec![self.0.self_signed(&key).unwrap().der().clone()];
        Issued { params: self.0, key, chain, is_root: true }
    }
}

impl Issued {
    pub(super) fn issue(&self, draft: Draft) -> Issued {
        self.issue_for(draft, KeyPair::generate().unwrap())
    }

    pub(super) fn issue_for(&self, Draft(params): Draft, key: KeyPair) -> Issued {
        let issuer = Issuer::from_params(&self.params, &self.key);
        let mut chain = vec![params.signed_by(&key, &issuer).unwrap().der().clone()];
        if !self.is_root {
            chain.extend_from_slice(&self.chain);
        }
        Issued { params, key, chain, is_root: false }
    }

    /// Loads the chain with `ca` as the trusted CA. Tolerates the chain's own flaws.
    pub(super) fn load(&self, ca: &Issued) -> Result<TlsMaterial, MaterialError> {
        TlsMaterial::from_pem(
            encode(&ca.chain[..1]).as_bytes(),
            encode(&self.chain).as_bytes(),
            self.key.serialize_pem().as_bytes(),
            &[IdentityKind::Client, IdentityKind::Node],
            SystemTime::now(),
        )
    }

    /// Why a new cluster would refuse the chain.
    pub(super) fn refusal(&self, ca: &Issued) -> Option<String> {
        let checked = self.load(ca).and_then(|material| material.check_flawless());
        checked.err().map(|error| error.to_string())
    }
}

pub(super) fn encode(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", &der[..]))).collect()
}

pub(super) fn uri(text: &str) -> Vec<u8> {
    der(0x86, text.as_bytes())
}

pub(super) fn dns(text: &str) -> Vec<u8> {
    der(0x82, text.as_bytes())
}

/// The directory name `O=organization`, as a UTF8String.
pub(super) fn directory(organization: &str) -> Vec<u8> {
    directory_of(&[(10, der(0x0c, organization.as_bytes()))])
}

/// A directory name with the attributes 2.5.4.N.
pub(super) fn directory_of(attributes: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let component = |(number, value): &(u8, Vec<u8>)| {
        der(0x31, &sequence(&[der(0x06, &[0x55, 4, *number]), value.clone()]))
    };
    der(0xa4, &sequence(&attributes.iter().map(component).collect::<Vec<_>>()))
}

pub(super) fn sequence(members: &[Vec<u8>]) -> Vec<u8> {
    der(0x30, &members.concat())
}

pub(super) fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, len @ ..=0x7f] => vec![tag, len],
        [0, len] => vec![tag, 0x81, len],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header[..], content].concat()
}
