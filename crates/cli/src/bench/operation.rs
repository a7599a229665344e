//! The operations that `conclave bench` can measure, and their requests.

use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use conclave_client::{Client, ClientError, ItemRequest};
use conclave_crypto::ec::Curve;
use conclave_crypto::hmac::{MacAlgorithm, MacKey};
use conclave_crypto::rsa::{Padding, Scheme, Size};
use conclave_crypto::{Hash, SigningInput, SystemEntropy, ecdsa, ed25519, ml_dsa, rsa};
use conclave_load::LoadClient;
use conclave_proto::v1;

use super::aws_client::AwsClient;
use crate::error::CliError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Operation {
    /// Encrypt the plaintext.
    Encrypt,
    /// Decrypt one ciphertext.
    Decrypt,
    /// Re-encrypt one ciphertext under the same key.
    ReEncrypt,
    /// Generate a data key.
    DataKey,
    /// Sign the plaintext with an ECDSA key on P-256.
    #[value(name = "sign-p256")]
    SignP256,
    /// Sign the plaintext with an Ed25519 key.
    SignEd25519,
    /// Sign the plaintext with an RSA key of 2048 bits (PSS).
    SignRsa2048,
    /// Sign the plaintext with an ML-DSA-65 key.
    #[value(name = "sign-ml-dsa-65")]
    SignMlDsa65,
    /// Generate a MAC of the plaintext with an HMAC key of 256 bits.
    Mac,
    /// Create a symmetric key.
    CreateKey,
    /// Create an RSA key of 4096 bits.
    CreateRsa4096,
}

impl Operation {
    fn key_spec_and_usage(self) -> (&'static str, &'static str) {
        match self {
            Self::Encrypt | Self::Decrypt | Self::ReEncrypt | Self::DataKey | Self::CreateKey => {
                ("SYMMETRIC_DEFAULT", "ENCRYPT_DECRYPT")
            }
            Self::SignP256 => ("ECC_NIST_P256", "SIGN_VERIFY"),
            Self::SignEd25519 => ("ECC_NIST_EDWARDS25519", "SIGN_VERIFY"),
            Self::SignRsa2048 => ("RSA_2048", "SIGN_VERIFY"),
            Self::CreateRsa4096 => ("RSA_4096", "SIGN_VERIFY"),
            Self::SignMlDsa65 => ("ML_DSA_65", "SIGN_VERIFY"),
            Self::Mac => ("HMAC_256", "GENERATE_VERIFY_MAC"),
        }
    }

    /// Whether a batch can carry the operation.
    pub(super) fn has_batches(self) -> bool {
        matches!(self, Self::Encrypt | Self::Decrypt | Self::ReEncrypt | Self::DataKey)
    }

    /// Whether the request takes an existing key.
    pub(super) fn takes_key(self) -> bool {
        !matches!(self, Self::CreateKey | Self::CreateRsa4096)
    }

    /// Whether the request takes an existing key, and no ciphertext of that key.
    pub(super) fn takes_any_key(self) -> bool {
        self.takes_key() && !matches!(self, Self::Decrypt | Self::ReEncrypt)
    }

    fn signing_algorithm(self) -> &'static str {
        match self {
            Self::SignEd25519 => "ED25519_SHA_512",
            Self::SignRsa2048 => "RSASSA_PSS_SHA_256",
            Self::SignMlDsa65 => "ML_DSA_SHAKE_256",
            _ => "ECDSA_SHA_256",
        }
    }

    /// The request that creates a suitable key.
    pub(super) fn create_key_request(self) -> v1::CreateKeyRequest {
        let (spec, usage) = self.key_spec_and_usage();
        v1::CreateKeyRequest {
            description: "conclave bench".to_owned(),
            key_spec: spec.to_owned(),
            key_usage: usage.to_owned(),
            ..v1::CreateKeyRequest::default()
        }
    }

    /// Measures the cryptographic primitive alone, on one processor. Returns `None` except for
    /// signatures and MACs.
    pub(super) fn primitive_per_second(self, message: &[u8]) -> Result<Option<f64>, CliError> {
        let unusable = |_| CliError::Protocol("cannot generate a key for the comparison");
        let input = SigningInput::Message(message);
        Ok(Some(match self {
            Self::SignP256 => {
                let key = ecdsa::SigningKey::generate(Curve::P256).map_err(unusable)?;
                per_second(|| drop(black_box(key.sign(input))))
            }
            Self::SignEd25519 => {
                let key = ed25519::SigningKey::generate(&mut SystemEntropy).map_err(unusable)?;
                per_second(|| {
                    black_box(key.sign(message));
                })
            }
            Self::SignRsa2048 => {
                let key = rsa::SigningKey::generate(Size::Rsa2048).map_err(unusable)?;
                let scheme = Scheme { padding: Padding::Pss, hash: Hash::Sha256 };
                per_second(|| drop(black_box(key.sign(scheme, input))))
            }
            Self::SignMlDsa65 => {
                let (parameters, mut entropy) = (ml_dsa::Parameters::MlDsa65, SystemEntropy);
                let key = ml_dsa::SigningKey::generate(parameters, &mut entropy);
                let key = key.map_err(unusable)?;
                per_second(|| drop(black_box(key.sign(input))))
            }
            Self::Mac => {
                let algorithm = MacAlgorithm::HmacSha256;
                let key = MacKey::new(algorithm, &algorithm.generate(&mut SystemEntropy));
                per_second(|| drop(black_box(key.mac(message))))
            }
            Self::Encrypt | Self::Decrypt | Self::ReEncrypt | Self::DataKey => return Ok(None),
            Self::CreateKey | Self::CreateRsa4096 => return Ok(None),
        }))
    }
}

/// Measures for half a second.
fn per_second(mut once: impl FnMut()) -> f64 {
    const DURATION: Duration = Duration::from_millis(500);
    let began = Instant::now();
    let mut done = 0_u32;
    while began.elapsed() < DURATION {
        once();
        done += 1;
    }
    f64::from(done) / began.elapsed().as_secs_f64()
}

/// The request that all clients repeat.
pub(super) enum BenchRequest {
    Encrypt(v1::EncryptRequest),
    Decrypt(v1::DecryptRequest),
    ReEncrypt(v1::ReEncryptRequest),
    DataKey(v1::GenerateDataKeyRequest),
    Sign(v1::SignRequest),
    Mac(v1::GenerateMacRequest),
    CreateKey(v1::CreateKeyRequest),
}

impl BenchRequest {
    /// Only `Decrypt` and `ReEncrypt` use `ciphertext`, which must be encrypted with `key_id`.
    pub(super) fn new(
        op: Operation,
        key_id: String,
        plaintext: Vec<u8>,
        ciphertext: Vec<u8>,
    ) -> Self {
        match op {
            Operation::Encrypt => {
                Self::Encrypt(v1::EncryptRequest { key_id, plaintext, ..Default::default() })
            }
            Operation::Decrypt => Self::Decrypt(v1::DecryptRequest {
                key_id,
                ciphertext_blob: ciphertext,
                ..Default::default()
            }),
            Operation::ReEncrypt => Self::ReEncrypt(v1::ReEncryptRequest {
                destination_key_id: key_id,
                ciphertext_blob: ciphertext,
                ..Default::default()
            }),
            Operation::DataKey => Self::DataKey(v1::GenerateDataKeyRequest {
                key_id,
                number_of_bytes: Some(32),
                ..Default::default()
            }),
            Operation::SignP256
            | Operation::SignEd25519
            | Operation::SignRsa2048
            | Operation::SignMlDsa65 => Self::Sign(v1::SignRequest {
                key_id,
                message: plaintext,
                signing_algorithm: op.signing_algorithm().to_owned(),
                ..Default::default()
            }),
            Operation::Mac => Self::Mac(v1::GenerateMacRequest {
                key_id,
                message: plaintext,
                mac_algorithm: "HMAC_SHA_256".to_owned(),
                ..Default::default()
            }),
            Operation::CreateKey | Operation::CreateRsa4096 => {
                Self::CreateKey(op.create_key_request())
            }
        }
    }

    /// The operation's name and body in the AWS KMS protocol.
    pub(super) fn json(&self) -> Result<(&'static str, Vec<u8>), CliError> {
        let (name, body) = match self {
            Self::Encrypt(request) => ("Encrypt", serde_json::to_vec(request)),
            Self::Decrypt(request) => ("Decrypt", serde_json::to_vec(request)),
            Self::ReEncrypt(request) => ("ReEncrypt", serde_json::to_vec(request)),
            Self::DataKey(request) => ("GenerateDataKey", serde_json::to_vec(request)),
            Self::Sign(request) => ("Sign", serde_json::to_vec(request)),
            Self::Mac(request) => ("GenerateMac", serde_json::to_vec(request)),
            Self::CreateKey(request) => ("CreateKey", serde_json::to_vec(request)),
        };
        Ok((name, body.map_err(|_| CliError::Protocol("cannot encode the request as JSON"))?))
    }

    fn to_item(&self) -> Option<ItemRequest> {
        Some(match self {
            Self::Encrypt(request) => ItemRequest::Encrypt(request.clone()),
            Self::Decrypt(request) => ItemRequest::Decrypt(request.clone()),
            Self::ReEncrypt(request) => ItemRequest::ReEncrypt(request.clone()),
            Self::DataKey(request) => ItemRequest::GenerateDataKey(request.clone()),
            Self::Sign(_) | Self::Mac(_) | Self::CreateKey(_) => return None,
        })
    }

    /// A batch counts as failed if any item fails.
    async fn call_batch(&self, client: &Client, len: u16) -> Result<(), String> {
        let item = self.to_item().ok_or("a batch cannot carry the operation")?;
        let results = client.batch(vec![item; usize::from(len)]).await;
        results.into_iter().find_map(Result::err).map_or(Ok(()), |error| Err(error.to_string()))
    }

    async fn call(&self, client: &Client) -> Result<(), ClientError> {
        match self {
            Self::Encrypt(request) => client.encrypt(request.clone()).await.map(drop),
            Self::Decrypt(request) => client.decrypt(request.clone()).await.map(drop),
            Self::ReEncrypt(request) => client.re_encrypt(request.clone()).await.map(drop),
            Self::DataKey(request) => client.generate_data_key(request.clone()).await.map(drop),
            Self::Sign(request) => client.sign(request.clone()).await.map(drop),
            Self::Mac(request) => client.generate_mac(request.clone()).await.map(drop),
            Self::CreateKey(request) => client.create_key(request.clone()).await.map(drop),
        }
    }
}

/// A client of either API, with its request.
pub(super) enum BenchClient {
    Grpc(Client, Arc<BenchRequest>),
    /// With the number of items in a batch.
    Batch(Client, Arc<BenchRequest>, u16),
    Aws(AwsClient),
}

impl LoadClient for BenchClient {
    async fn call(&mut self) -> Result<(), String> {
        match self {
            Self::Grpc(client, request) => {
                request.call(client).await.map_err(|error| error.to_string())
            }
            Self::Batch(client, request, len) => request.call_batch(client, *len).await,
            Self::Aws(client) => client.call().await,
        }
    }
}
