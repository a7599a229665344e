//! The targets for the formats of AWS clients: signed requests, messages of the Encryption SDK,
//! imported private keys, and the credentials and key names of the seal `kms`.

use conclave_aws::sigv4::Signature;
use conclave_backup::s3_xml::{ListedKeys, StoreError, VersionsPage, without_foreign_objects};
use conclave_crypto::{Key, ber};
use conclave_envelope::{Context, Decryptor, EncryptedDataKey, encrypt};
use conclave_remote_kms::{AwsCredentials, ServiceUrl};
use conclave_seal::kms::KmsKeyArn;

use crate::Target;
use crate::fixture::entropy;
use crate::input::{split_selector, with_selector};

pub(super) const S3_RESPONSE: Target =
    Target { name: "s3_response", run: s3_response, valid: s3_responses, smoke_cases: 5_000 };

pub(super) const SIGNED_REQUEST: Target =
    Target { name: "signed_request", run: signed_request, valid: requests, smoke_cases: 10_000 };
pub(super) const ENVELOPE: Target =
    Target { name: "envelope", run: envelope, valid: messages, smoke_cases: 10_000 };
pub(super) const BER_KEY: Target =
    Target { name: "ber_key", run: ber_key, valid: private_keys, smoke_cases: 10_000 };
pub(super) const KMS_SEAL: Target =
    Target { name: "kms_seal", run: kms_seal, valid: kms_seal_inputs, smoke_cases: 10_000 };

const PLAINTEXT: &[u8] = b"plaintext";

/// Parses lines of headers. No request is valid without a known secret.
fn signed_request(input: &[u8]) -> bool {
    let mut request = http::Request::post("/");
    for (name, value) in String::from_utf8_lossy(input).lines().filter_map(|it| it.split_once(':'))
    {
        request = request.header(name, value);
    }
    let Ok((head, ())) = request.body(()).map(http::Request::into_parts) else { return false };
    Signature::parse(&head, b"").inspect(|signature| assert!(!signature.is_valid(None))).is_ok()
}

fn requests() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../../aws/tests/vectors/post-header-key-sort.txt").to_vec()]
}

/// No change to a message can yield another plaintext.
fn envelope(input: &[u8]) -> bool {
    let mut plaintext = Vec::new();
    let decrypted = Decryptor::new(input).and_then(|it| it.decrypt(&data_key(), &mut plaintext));
    decrypted.inspect(|()| assert_eq!(plaintext, PLAINTEXT)).is_ok()
}

fn messages() -> Vec<Vec<u8>> {
    let encrypted = EncryptedDataKey { key_arn: "arn".to_owned(), ciphertext: vec![1; 8] };
    let (context, mut message) = (Context::from([("a".to_owned(), "b".to_owned())]), Vec::new());
    encrypt(&data_key(), encrypted, context, &mut entropy(), PLAINTEXT, &mut message)
        .expect("a vector takes every write");
    vec![message]
}

fn data_key() -> Key {
    Key::generate(&mut entropy())
}

/// The output is DER, so a second conversion changes nothing.
fn ber_key(input: &[u8]) -> bool {
    let Ok(der) = ber::pkcs8_to_der(input) else { return false };
    assert!(ber::pkcs8_to_der(der.expose()).is_ok_and(|again| again.ct_eq(der.expose())));
    true
}

fn private_keys() -> Vec<Vec<u8>> {
    let indefinite = b"\x30\x80\x02\x01\x00\x30\x00\x24\x80\x04\x01\x04\x04\x81\x01\x00\0\0\0\0";
    vec![
        indefinite.to_vec(),
        include_bytes!("../../../../crypto/src/self_test/vectors/p256.p8").to_vec(),
    ]
}

/// Parses credentials in their three formats, the ARN of a key, or the address of a KMS.
fn kms_seal(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let text = String::from_utf8_lossy(bytes);
    let credentials = match selector % 5 {
        0 => AwsCredentials::from_profile(&text, "default"),
        1 => AwsCredentials::from_json(bytes),
        2 => AwsCredentials::from_sts(&text),
        3 => {
            let Ok(arn) = text.parse::<KmsKeyArn>() else { return false };
            let (partition, region, account) = (arn.partition(), arn.region(), arn.account());
            assert_eq!(
                text,
                format!("arn:{partition}:kms:{region}:{account}:key/{}", arn.key_id())
            );
            return true;
        }
        _ => {
            let Some(url) = ServiceUrl::of_api(&text) else { return false };
            assert!(!url.to_string().contains('@'), "{url} has a user");
            return true;
        }
    };
    let has_no_secret = |error: &dyn ToString| !error.to_string().contains("s3cr3t");
    credentials.inspect_err(|error| assert!(has_no_secret(error), "{error}")).is_ok()
}

fn kms_seal_inputs() -> Vec<Vec<u8>> {
    let texts = [
        "[default]\naws_access_key_id = ID\naws_secret_access_key = s3cr3t # comment\n",
        r#"{"AccessKeyId":"ID","SecretAccessKey":"s3cr3t","Token":"s3cr3t","RoleArn":"role/n1"}"#,
        "<AccessKeyId>ID</AccessKeyId><SecretAccessKey>s3cr3t</SecretAccessKey>",
        "arn:aws:kms:eu-west-1:111122223333:key/mrk-1234",
        "https://kms.example.test:7443",
    ];
    (0..).zip(texts).map(|(selector, text)| with_selector(selector, text.as_bytes())).collect()
}

/// An error is short and safe for a log, and a filtered listing never grows.
fn s3_response(input: &[u8]) -> bool {
    let StoreError { code, message, .. } = StoreError::parse(input);
    for text in [&code, &message] {
        assert!(text.len() <= 300 && text.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
    }
    let listing = without_foreign_objects(input);
    let input_len = String::from_utf8_lossy(input).len();
    assert!(listing.as_ref().is_none_or(|listing| listing.len() <= input_len));
    let ListedKeys { objects, folders } = ListedKeys::parse(input);
    let keys = objects.into_iter().map(|(key, _)| key).chain(folders);
    assert!(keys.map(|key| key.len()).sum::<usize>() <= 2 * input_len);
    listing.is_some() || VersionsPage::parse(input).is_some() || !code.is_empty()
}

fn s3_responses() -> Vec<Vec<u8>> {
    let error = "<Error><Code>AccessDenied</Code><Message>&quot;No&quot;</Message></Error>";
    let listing = "<ListBucketResult><Contents><Key>p/audit/1.seg</Key></Contents>\
                   <Contents><Key>p/audit/&#x1;</Key></Contents>\
                   <CommonPrefixes><Prefix>p/audit//</Prefix></CommonPrefixes></ListBucketResult>";
    let versions = "<ListVersionsResult><IsTruncated>true</IsTruncated><NextKeyMarker>a</NextKeyMarker>\
                    <DeleteMarker><Key>a&amp;</Key><IsLatest>true</IsLatest></DeleteMarker>\
                    <Version><Key>a&#38;</Key><VersionId>1</VersionId></Version></ListVersionsResult>";
    vec![error.into(), listing.into(), versions.into()]
}
