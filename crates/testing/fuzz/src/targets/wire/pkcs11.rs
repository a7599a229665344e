//! The two parsers of PKCS#11: the agent's for requests, and the library's for responses.

use std::sync::{Arc, LazyLock};

use conclave_agent::pkcs11::{KeyOption, Tokens};
use conclave_agent::{CallError, Cluster};
use conclave_crypto::{SeededEntropy, SigningKey};
use conclave_pkcs11_wire::{Request, Response};
use conclave_proto::v1;
use cryptoki_sys::{
    CKM_ECDH1_DERIVE, CKM_RSA_PKCS, CKM_RSA_PKCS_OAEP, CKM_RSA_PKCS_PSS, CKR_FUNCTION_REJECTED,
};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use prost::Message;

use crate::Target;

pub(crate) const PKCS11_REQUEST: Target =
    Target { name: "pkcs11_request", run: run_request, valid: requests, smoke_cases: 4_000 };
pub(crate) const PKCS11_RESPONSE: Target =
    Target { name: "pkcs11_response", run: run_response, valid: responses, smoke_cases: 2_000 };

/// The keys have fixed values, so that the seeds of one process fit the tokens of another.
static TOKENS: LazyLock<Tokens> = LazyLock::new(|| {
    let option = |name| KeyOption::new(format!("alias/{name}"), None).expect("a valid alias");
    let shared = |name| option(name).in_token("shared").expect("a valid label");
    let options =
        vec![option("sign"), option("decrypt"), shared("p256"), shared("ecdh"), option("ed25519")];
    let tokens = Tokens::new(Arc::new(RefusingCluster), options).expect("the labels differ");
    let problems = tokens.check().now_or_never().expect("the cluster answers at once");
    assert!(problems.is_empty(), "{problems:?}");
    tokens
});

/// A request counts as accepted if it gets as far as the cluster.
fn run_request(input: &[u8]) -> bool {
    if let Ok(request) = Request::decode(input) {
        assert_eq!(request.encode(), input);
    }
    match TOKENS.execute(input).now_or_never().expect("the cluster answers at once") {
        Ok(_) => true,
        Err(failure) => failure.code == CKR_FUNCTION_REJECTED,
    }
}

fn requests() -> Vec<Vec<u8>> {
    let Response::Slots(slots) = describe(&Request::DescribeSlots) else {
        unreachable!("the request asks for slots")
    };
    let sha256_info =
        b"\x30\x31\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01\x05\x00\x04\x20";
    let mut requests = vec![Request::DescribeKeys.encode(), Request::DescribeSlots.encode()];
    for key in slots.into_iter().flat_map(|slot| slot.keys) {
        for mechanism in key.mechanisms {
            let data = match mechanism.kind {
                CKM_RSA_PKCS => [&sha256_info[..], &[1; 32]].concat(),
                CKM_RSA_PKCS_PSS => (0..mechanism.salt_len).map(|_| 1).collect(),
                CKM_RSA_PKCS_OAEP => vec![1; key.output_len],
                CKM_ECDH1_DERIVE => [&b"\x04\x41"[..], &p256_spki()[26..]].concat(),
                _ => vec![1; 48],
            };
            requests.push(Request::Perform { key: key.name.clone(), mechanism, data }.encode());
        }
    }
    requests
}

fn run_response(input: &[u8]) -> bool {
    let Ok(response) = Response::decode(input) else { return false };
    assert_eq!(response.encode(), input);
    true
}

fn responses() -> Vec<Vec<u8>> {
    let output = Response::Output(vec![1; 64].into());
    let [keys, slots] = [Request::DescribeKeys, Request::DescribeSlots].map(|it| describe(&it));
    [keys, slots, output, Response::Failure(CKR_FUNCTION_REJECTED)].map(|it| it.encode()).into()
}

fn describe(request: &Request) -> Response {
    let response = TOKENS.execute(&request.encode()).now_or_never();
    response.expect("Describe calls no node").expect("Describe never fails")
}

/// Has a public key of each kind, and refuses every use.
struct RefusingCluster;

impl Cluster for RefusingCluster {
    fn execute(
        &self,
        operation: &'static str,
        request: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        if operation != "GetPublicKey" {
            let name = "DisabledException".to_owned();
            return ready(Err(CallError::Refused { name, message: String::new(), cause: None }))
                .boxed();
        }
        let request = v1::GetPublicKeyRequest::decode(request.as_slice());
        let key_id = request.expect("the agent's own message").key_id;
        let (spec, usage, public_key) = match key_id.as_str() {
            "alias/sign" => ("RSA_2048", "SIGN_VERIFY", rsa_spki()),
            "alias/decrypt" => ("RSA_2048", "ENCRYPT_DECRYPT", rsa_spki()),
            "alias/p256" => ("ECC_NIST_P256", "SIGN_VERIFY", p256_spki()),
            "alias/ecdh" => ("ECC_NIST_P256", "KEY_AGREEMENT", p256_spki()),
            _ => {
                let key = SigningKey::generate(&mut SeededEntropy::from_number(1));
                let spki = key.expect("any seed is a key").verifying_key().to_spki();
                ("ECC_NIST_EDWARDS25519", "SIGN_VERIFY", spki)
            }
        };
        let response = v1::GetPublicKeyResponse {
            key_id,
            public_key,
            key_spec: spec.to_owned(),
            key_usage: usage.to_owned(),
            ..Default::default()
        };
        ready(Ok(response.encode_to_vec())).boxed()
    }
}

/// Any odd number serves as the modulus of a key that is never used.
fn rsa_spki() -> Vec<u8> {
    let head = b"\x30\x82\x01\x22\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00\
        \x03\x82\x01\x0f\x00\x30\x82\x01\x0a\x02\x82\x01\x01\x00";
    [&head[..], &[0xc1; 256], b"\x02\x03\x01\x00\x01"].concat()
}

/// The generator of the curve.
fn p256_spki() -> Vec<u8> {
    b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
        \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00\x04\
        \x6b\x17\xd1\xf2\xe1\x2c\x42\x47\xf8\xbc\xe6\xe5\x63\xa4\x40\xf2\
        \x77\x03\x7d\x81\x2d\xeb\x33\xa0\xf4\xa1\x39\x45\xd8\x98\xc2\x96\
        \x4f\xe3\x42\xe2\xfe\x1a\x7f\x9b\x8e\xe7\xeb\x4a\x7c\x0f\x9e\x16\
        \x2b\xce\x33\x57\x6b\x31\x5e\xce\xcb\xb6\x40\x68\x37\xbf\x51\xf5"
        .to_vec()
}
