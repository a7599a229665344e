//! Join tokens: files that let a new node join a domain without a person reading the start code.
//!
//! A new node normally generates its keys at random, and shows a hash of the keys: the *start
//! code*. Operators read the code on the machine and sign an *approval* to add the process with
//! that code. With a token, the keys derive from the token's seed, so operators can approve the
//! start code before the machine exists. The file has a line for the token, and a line per
//! approval:
//!
//! ```text
//! conclave-join-1:<base64url, unpadded, of conclave.seal.v1.JoinToken>
//! conclave-approval-1:<base64url, unpadded, of conclave.seal.v1.SignedApproval>
//! ```

#![expect(clippy::disallowed_methods, reason = "encodes a join token's seed, and derives keys")]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_crypto::entropy::{Entropy, SeededEntropy};
use conclave_crypto::hpke::HpkePrivateKey;
use conclave_crypto::secret::Key;
use conclave_input::{TokenError, split_tokens};
use conclave_proto::seal::{self, JoinPeer, SignedApproval};
use prost::Message;
use zeroize::{Zeroize, Zeroizing};

use crate::ids::DomainId;
use crate::operator::approval;
use crate::start_code::StartKeys;

/// The maximum length of the file, in bytes: enough for a token with 64 members, and 16 approvals.
pub const FILE_LEN_MAX: usize = 32 * 1024;

const PREFIX: &str = "conclave-join-1:";

/// A secret that lets the bearer join as the node `name`, once, while the approvals are valid.
#[derive(Debug)]
pub struct JoinToken {
    /// The name of the node, as in its certificate.
    pub name: String,
    /// The only domain that the node may join.
    pub domain: DomainId,
    /// The names and peer addresses of the members to contact for joining.
    pub peers: Vec<JoinPeer>,
    seed: Key,
}

impl JoinToken {
    /// Generates a token with a random seed.
    pub fn new(
        name: String,
        domain: DomainId,
        peers: Vec<JoinPeer>,
        entropy: &mut dyn Entropy,
    ) -> Self {
        Self { name, domain, peers, seed: Key::generate(entropy) }
    }

    /// Derives the node's enrolment key, which receives new root keys, and the start key with the
    /// start code. The same token always yields the same keys.
    pub fn keys(&self) -> (HpkePrivateKey, StartKeys) {
        let mut derived = SeededEntropy::new(*self.seed.expose());
        let enrolment = HpkePrivateKey::generate(&mut derived);
        let start_keys = StartKeys::generate(&enrolment.public(), &mut derived);
        let start_keys = StartKeys { is_from_join_token: true, ..start_keys };
        (enrolment, start_keys)
    }

    /// Encodes the token as the first line of the file.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut message = seal::JoinToken {
            name: self.name.clone(),
            domain_id: self.domain.0.to_vec(),
            peers: self.peers.clone(),
            seed: self.seed.expose().to_vec(),
        };
        let encoded = Zeroizing::new(message.encode_to_vec());
        message.seed.zeroize();
        let encoded = Zeroizing::new(URL_SAFE_NO_PAD.encode(&*encoded));
        Zeroizing::new([PREFIX, &encoded].concat())
    }

    /// Parses a file into the token and the approvals. The lines may be wrapped.
    ///
    /// # Errors
    /// [`JoinTokenError`]. The error never quotes the file.
    pub fn parse(file: &str) -> Result<(Self, Vec<SignedApproval>), JoinTokenError> {
        let lines =
            split_tokens(file, &[PREFIX, approval::PREFIX]).map_err(JoinTokenError::Text)?;
        let mut lines = lines.iter().map(|line| line.as_str());
        let token = lines.next().and_then(|line| line.strip_prefix(PREFIX));
        let token = token.and_then(|text| URL_SAFE_NO_PAD.decode(text).ok()).map(Zeroizing::new);
        let token = token.and_then(|bytes| seal::JoinToken::decode(&bytes[..]).ok());
        let mut token = token.ok_or(JoinTokenError::Token)?;
        let seed = Key::from_slice(&token.seed);
        token.seed.zeroize();
        let domain = token.domain_id.try_into().map_err(|_| JoinTokenError::Token)?;
        let token = Self {
            name: token.name,
            domain: DomainId(domain),
            peers: token.peers,
            seed: seed.map_err(|_| JoinTokenError::Token)?,
        };
        let approvals = lines.map(approval::from_text).collect::<Option<_>>();
        Ok((token, approvals.ok_or(JoinTokenError::Approval)?))
    }
}

/// A join token file is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum JoinTokenError {
    #[error("the file is not a join token with approvals: {0}")]
    Text(TokenError),
    #[error("the first line is not a join token; create a new token with `conclave node token`")]
    Token,
    #[error("a line is not an approval; add only complete lines from `conclave operator approve`")]
    Approval,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_back_with_the_same_keys() {
        let peers = vec![JoinPeer { name: "n1".to_owned(), peer: "n1:7401".to_owned() }];
        let mut entropy = SeededEntropy::from_number(1);
        let token = JoinToken::new("n4".to_owned(), DomainId([7; 16]), peers, &mut entropy);
        let (read, approvals) = JoinToken::parse(&format!("\n{}\n", *token.to_text())).unwrap();
        assert_eq!(
            (&read.name, read.domain, &read.peers),
            (&token.name, token.domain, &token.peers)
        );
        assert!(approvals.is_empty());
        let [(enrolment, start_keys), (again, start_keys_again)] = [token.keys(), read.keys()];
        assert_eq!(enrolment.public().as_bytes(), again.public().as_bytes());
        assert!(start_keys.code.ct_eq(&start_keys_again.code));
        let keys = (&start_keys.key.public(), &enrolment.public());
        assert!(start_keys.code.matches_keys(keys, &start_keys_again.encrypted_salt));

        let text = token.to_text();
        let wrapped = format!("{}\r\n  {}\r\n", &text[..40], &text[40..]);
        assert_eq!(JoinToken::parse(&wrapped).unwrap().0.to_text(), text);
        for wrong in ["", "conclave-join-1:AA", &text[1..], &format!("{}\nx", *text)] {
            assert!(JoinToken::parse(wrong).is_err(), "{wrong}");
        }
    }
}
