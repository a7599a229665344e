//! The public keys of an issuer, from a JSON Web Key Set (RFC 7517).

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_crypto::ec::Curve;
use conclave_crypto::{ecdsa, ed25519, rsa, sha256};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::text::{is_plain, quote};
use crate::model::refusal::identity::IdentityRefusal;

/// The longest key set, in bytes. Some providers add a certificate to each key.
pub const KEY_SET_BYTES_MAX: usize = 48 << 10;
const KEYS_MAX: usize = 16;
/// A stranger can cause a verification, so the size has an upper limit too.
const RSA_BITS: RangeInclusive<usize> = 2048..=4096;
/// A random coordinate has more zero bytes at its start once in 2^40 keys, so it was cut off.
const LEADING_ZEROS_MAX: usize = 4;
const PROBLEMS_SHOWN_MAX: usize = 3;

/// A parsed key set.
#[derive(Debug)]
pub struct KeySet {
    /// The keys that verify tokens, sorted by their distinct `kid`. At least one.
    pub keys: Vec<Jwk>,
    /// A sentence about each other key, such as a key for encryption.
    pub skipped: Vec<String>,
}

/// The members of a public key that verification needs. Approvals cover the order of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Jwk {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) kid: String,
    kty: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    alg: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    crv: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    n: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    e: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    x: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    y: String,
}

impl KeySet {
    /// Parses the document at an issuer's `jwks_uri`. An unusable key is skipped (RFC 7517, 5), so
    /// that it cannot lock out the subjects of the other keys.
    ///
    /// # Errors
    /// If the set is malformed, has a private key, or has no usable key or too many.
    pub fn parse(text: &str) -> Result<Self, IdentityRefusal> {
        Self::read(text).map_err(IdentityRefusal::KeySet)
    }

    /// The set without the skipped keys.
    pub fn to_json(&self) -> String {
        json!({ "keys": self.keys }).to_string()
    }

    /// An error never quotes the text, which may be a private key by mistake.
    fn read(text: &str) -> Result<Self, String> {
        const ADVICE: &str = "give the document at the issuer's jwks_uri";
        if text.len() > KEY_SET_BYTES_MAX {
            return Err(format!("the limit is {KEY_SET_BYTES_MAX} bytes; {ADVICE}"));
        }
        let document: Value = serde_json::from_str(text).map_err(|error| {
            format!("no JSON in line {} at column {}; {ADVICE}", error.line(), error.column())
        })?;
        let listed = document["keys"].as_array().filter(|keys| !keys.is_empty());
        let listed =
            listed.ok_or_else(|| format!("the list \"keys\" is missing or empty; {ADVICE}"))?;
        let mut set = Self { keys: Vec::new(), skipped: Vec::new() };
        for (number, members) in (1..).zip(listed) {
            if ["d", "k", "p", "priv"].iter().any(|name| is_present(&members[name])) {
                return Err(format!("key {number} is a private or symmetric key; {ADVICE}"));
            }
            match Jwk::read(members) {
                Ok(key) => set.add(key),
                Err(problem) => set.skipped.push(format!("key {number} {problem}")),
            }
        }
        set.skip_ambiguous_keys();
        set.keys.sort_by(|a, b| a.kid.cmp(&b.kid));
        match set.keys.len() {
            0 => Err(format!(
                "{}; a set needs signature keys of RSA, P-256, P-384 or Ed25519",
                set.skipped[..set.skipped.len().min(PROBLEMS_SHOWN_MAX)].join("; ")
            )),
            1..=KEYS_MAX => Ok(set),
            count => Err(format!("it has {count} signature keys; give 1 to {KEYS_MAX}")),
        }
    }

    /// Some issuers list a key once for each algorithm. It then counts as a key without `alg`.
    fn add(&mut self, key: Jwk) {
        let is_same =
            |old: &Jwk| old.kid == key.kid && old.crv == key.crv && old.numbers() == key.numbers();
        match self.keys.iter().position(is_same) {
            Some(index) if self.keys[index].alg != key.alg => self.keys[index].alg.clear(),
            Some(_) => {}
            None => self.keys.push(key),
        }
    }

    /// A token chooses among several keys by `kid` alone.
    fn skip_ambiguous_keys(&mut self) {
        let all = std::mem::take(&mut self.keys);
        for key in &all {
            let has_twin = all.iter().filter(|other| other.kid == key.kid).count() > 1;
            if has_twin || (key.kid.is_empty() && all.len() > 1) {
                let thumbprint = key.thumbprint();
                self.skipped.push(format!("key {thumbprint} lacks a \"kid\" of its own"));
            } else {
                self.keys.push(key.clone());
            }
        }
    }
}

impl Jwk {
    /// Converts a SubjectPublicKeyInfo in DER (RFC 7518, RFC 8037, RFC 8812). `None` unless it is a
    /// key of RSA, ECDSA or Ed25519. An RSA key gets no `alg`, because it has several algorithms.
    pub fn from_spki(kid: &str, spki: &[u8]) -> Option<Self> {
        let new_key = |kty: &str, crv: &str, alg: &str| Self {
            kid: kid.to_owned(),
            kty: kty.to_owned(),
            crv: crv.to_owned(),
            alg: alg.to_owned(),
            ..Self::default()
        };
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        if let Ok(key) = rsa::VerifyingKey::from_spki(spki) {
            let (n, e) = key.modulus_and_exponent();
            return Some(Self { n: encode(n), e: encode(e), ..new_key("RSA", "", "") });
        }
        if let Ok(key) = ed25519::VerifyingKey::from_spki(spki) {
            let x = URL_SAFE_NO_PAD.encode(key.as_bytes());
            return Some(Self { x, ..new_key("OKP", "Ed25519", "EdDSA") });
        }
        let parse = |curve: Curve| ecdsa::VerifyingKey::from_spki(curve, spki).ok();
        let key = Curve::ALL.into_iter().find_map(parse)?;
        let (crv, alg) = match key.curve() {
            Curve::P256 => ("P-256", "ES256"),
            Curve::P384 => ("P-384", "ES384"),
            Curve::P521 => ("P-521", "ES512"),
            Curve::Secp256k1 => ("secp256k1", "ES256K"),
        };
        let (x, y) = key.coordinates();
        Some(Self { x: encode(&x), y: encode(&y), ..new_key("EC", crv, alg) })
    }

    /// The SHA-256 thumbprint of RFC 7638, in base64url.
    pub fn thumbprint(&self) -> String {
        let Self { kty, crv, n, e, x, y, .. } = self;
        let required = match kty.as_str() {
            "RSA" => json!({ "e": e, "kty": kty, "n": n }),
            "EC" => json!({ "crv": crv, "kty": kty, "x": x, "y": y }),
            _ => json!({ "crv": crv, "kty": kty, "x": x }),
        };
        URL_SAFE_NO_PAD.encode(sha256(&[required.to_string().as_bytes()]))
    }

    /// The algorithms that the key verifies. The key decides, never the token (RFC 8725, 3.1).
    pub(crate) fn algorithms(&self) -> Vec<Algorithm> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let mut algorithms = match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", "") => vec![RS256, RS384, RS512, PS256, PS384, PS512],
            ("EC", "P-256") => vec![ES256],
            ("EC", "P-384") => vec![ES384],
            ("OKP", "Ed25519") => vec![EdDSA],
            _ => Vec::new(),
        };
        algorithms.retain(|known| self.alg.is_empty() || self.alg.parse().ok() == Some(*known));
        algorithms
    }

    pub(crate) fn decoding_key(&self) -> Option<DecodingKey> {
        match self.kty.as_str() {
            "RSA" => DecodingKey::from_rsa_components(&self.n, &self.e).ok(),
            "EC" => DecodingKey::from_ec_components(&self.x, &self.y).ok(),
            _ => DecodingKey::from_ed_components(&self.x).ok(),
        }
    }

    fn numbers(&self) -> [&String; 4] {
        [&self.n, &self.e, &self.x, &self.y]
    }

    /// Reads a key into the form of RFC 7518, in which every version of a node accepts it. The error
    /// completes a sentence about the key.
    fn read(members: &Value) -> Result<Self, String> {
        let kty = members["kty"].as_str().ok_or("is not a JSON Web Key")?.to_owned();
        check_purpose(members)?;
        let mut key = Self {
            kid: read_text(members, "kid")?.to_owned(),
            alg: read_text(members, "alg")?.to_owned(),
            crv: if kty == "RSA" { "" } else { read_text(members, "crv")? }.to_owned(),
            kty,
            ..Self::default()
        };
        if key.algorithms().is_empty() {
            let names = [&key.kty, &key.crv, &key.alg].into_iter().filter(|name| !name.is_empty());
            let names: Vec<String> = names.map(|name| quote(name)).collect();
            return Err(format!("has an unsupported type or algorithm ({})", names.join(", ")));
        }
        if !key.kid.is_empty() && !is_plain(&key.kid) {
            return Err("needs a \"kid\" of at most 255 printable ASCII characters".to_owned());
        }
        match key.crv.as_str() {
            "" => {
                key.n = read_modulus(members)?;
                key.e = read_exponent(members)?;
            }
            "Ed25519" => {
                let point = read_bytes(members, "x")?;
                if point.len() != 32 {
                    return Err(wrong_length("x"));
                }
                key.x = URL_SAFE_NO_PAD.encode(point);
            }
            curve => {
                let len = if curve == "P-256" { 32 } else { 48 };
                key.x = read_coordinate(members, "x", len)?;
                key.y = read_coordinate(members, "y", len)?;
            }
        }
        Ok(key)
    }
}

/// Serializers write an absent member as null, as an empty text or as an empty list.
fn is_present(member: &Value) -> bool {
    !(member.is_null() || member == "" || member.as_array().is_some_and(Vec::is_empty))
}

fn check_purpose(members: &Value) -> Result<(), String> {
    // A SPIFFE bundle marks the keys that sign tokens with `jwt-svid`.
    let usage = read_text(members, "use")?;
    if !["", "sig", "jwt-svid"].contains(&usage) {
        return Err(format!("is not for signatures (its \"use\" is {})", quote(usage)));
    }
    match members["key_ops"].as_array() {
        Some(all) if !all.is_empty() && !all.iter().any(|it| it == "verify") => {
            Err("is not for signatures (its \"key_ops\" lack \"verify\")".to_owned())
        }
        _ => Ok(()),
    }
}

/// An absent member is empty.
fn read_text<'a>(members: &'a Value, name: &str) -> Result<&'a str, String> {
    match &members[name] {
        Value::Null => Ok(""),
        Value::String(text) => Ok(text),
        _ => Err(format!("has a member {name:?} that is not a string")),
    }
}

/// Also takes padding, and the alphabet of plain base64.
fn read_bytes(members: &Value, name: &str) -> Result<Vec<u8>, String> {
    let text = read_text(members, name)?.trim_end_matches('=').replace('+', "-").replace('/', "_");
    match URL_SAFE_NO_PAD.decode(text) {
        Ok(bytes) if bytes.is_empty() => Err(format!("lacks the number {name:?}")),
        Ok(bytes) => Ok(bytes),
        Err(_) => Err(format!("has a number {name:?} that is not base64url")),
    }
}

/// A big-endian number without leading zeros. Java's `BigInteger` adds one for the sign.
fn read_number(members: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(read_bytes(members, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn read_modulus(members: &Value) -> Result<String, String> {
    let modulus = read_number(members, "n")?;
    let unused_bits = modulus.first().map_or(0, |first| first.leading_zeros() as usize);
    let bits = 8 * modulus.len() - unused_bits;
    if !RSA_BITS.contains(&bits) {
        return Err(format!("has {bits} bits instead of 2048 to 4096"));
    }
    Ok(URL_SAFE_NO_PAD.encode(modulus))
}

fn read_exponent(members: &Value) -> Result<String, String> {
    let exponent = read_number(members, "e")?;
    if !(1..=4).contains(&exponent.len()) {
        return Err(wrong_length("e"));
    }
    Ok(URL_SAFE_NO_PAD.encode(exponent))
}

/// A coordinate of exactly `len` bytes. Some issuers drop its leading zeros.
fn read_coordinate(members: &Value, name: &str, len: usize) -> Result<String, String> {
    let number = read_number(members, name)?;
    if !(len - LEADING_ZEROS_MAX..=len).contains(&number.len()) {
        return Err(wrong_length(name));
    }
    Ok(URL_SAFE_NO_PAD.encode([vec![0; len - number.len()], number].concat()))
}

fn wrong_length(name: &str) -> String {
    format!("has a number {name:?} of the wrong length")
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn convert(spki: &str) -> Value {
        json!(Jwk::from_spki("k", &STANDARD.decode(spki).unwrap()).unwrap())
    }

    /// RFC 7515, A.2. In DER, the modulus begins with a zero.
    #[test]
    fn a_published_modulus_has_no_leading_zero() {
        let spki = "MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAofgWCuLjybRlzo0tZWJjNiuSfb4p4fAk\
            d/wWJcyQoTbji9k0l8W26mPddxHmfHQp+Vaw+4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL+yRT+SFd2lZ\
            S+pCgNMsD1W/YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb/7OMg0LOL+bSf63kpaSHSXndS5z5re\
            xMdbBYUsLA9e+KXBdQOS+UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT\
            6/I5IhlJH7aGhyxXFvUK+DWNmoudF8NAco9/h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRW\
            yuXpoQIDAQAB";
        let n = "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrc\
            S2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGz\
            jb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xs\
            mtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8\
            q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ";
        assert_eq!(convert(spki), json!({ "kid": "k", "kty": "RSA", "n": n, "e": "AQAB" }));
    }

    /// RFC 7515, A.4, where y begins with a zero.
    #[test]
    fn a_published_coordinate_keeps_its_leading_zero() {
        let spki = "MIGbMBAGByqGSM49AgEGBSuBBAAjA4GGAAQB6SkFDxJPxrxVx9U5M2Xfne9KsMIssleY+TTrBOPG\
            uuNwGlenkQ6dgb82MVno68sVXWNJ9L22zPipTFxZx6rBAaQANKZEDjdnUNI3H9G9wsjztx0vTuXq\
            NDLIFcyjFWD+XZOH7HdLVYOGMOXLv1qMvgqR3QBkxpmaH25uZ/rd7eTIyPY=";
        let x = "AekpBQ8ST8a8VcfVOTNl353vSrDCLLJXmPk06wTjxrrjcBpXp5EOnYG_NjFZ6OvLFV1jSfS9tsz4\
            qUxcWceqwQGk";
        let y = "ADSmRA43Z1DSNx_RvcLI87cdL07l6jQyyBXMoxVg_l2Th-x3S1WDhjDly79ajL4Kkd0AZMaZmh9u\
            bmf63e3kyMj2";
        assert_eq!(
            convert(spki),
            json!({ "kid": "k", "kty": "EC", "crv": "P-521", "alg": "ES512", "x": x, "y": y })
        );
    }

    /// RFC 8037, A.2.
    #[test]
    fn an_ed25519_key_is_published_as_an_octet_key_pair() {
        let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        assert_eq!(
            convert("MCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="),
            json!({ "kid": "k", "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": x })
        );
    }

    #[test]
    fn each_curve_is_published_with_its_one_algorithm() {
        for (curve, crv, alg) in [
            (Curve::P256, "P-256", "ES256"),
            (Curve::P384, "P-384", "ES384"),
            (Curve::Secp256k1, "secp256k1", "ES256K"),
        ] {
            let spki = ecdsa::SigningKey::generate(curve).unwrap().public().to_spki();
            let key = Jwk::from_spki("k", &spki).unwrap();
            assert_eq!([key.crv, key.alg], [crv, alg]);
            assert_eq!(Jwk::from_spki("k", &spki[1..]), None);
        }
    }
}
