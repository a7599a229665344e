//! The client against a store on loopback that has the habits of real stores.

use std::io::{Cursor, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use conclave_s3_mock::{Response, Store, self_signed_parameters};
use rcgen::{CertificateParams, Issuer, KeyPair};

use super::*;

const OBJECT: &str = "audit/1.seg";

fn try_open(store: &Store, prefix: &str, extra: &[(&str, &str)]) -> io::Result<S3Storage> {
    let mut variables = store.variables();
    variables.push(("AWS_DISABLE_SYSTEM_CERTIFICATES".into(), "true".into()));
    variables.extend(extra.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
    S3Storage::open_with("bucket", prefix, read_variables(variables)?)
}

fn open(store: &Store, extra: &[(&str, &str)]) -> S3Storage {
    try_open(store, "p", extra).unwrap()
}

async fn write(s3: &S3Storage, content: &[u8]) -> io::Result<()> {
    s3.write(OBJECT, Cursor::new(content)).await
}

async fn read(s3: &S3Storage, object: &str) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    tokio::io::copy_buf(&mut s3.read(object, None).await?.0, &mut content).await?;
    Ok(content)
}

/// Each part has other bytes, so a wrong order shows.
fn content_with_parts(count: u8) -> Vec<u8> {
    let parts = Vec::from_iter((1..count).map(|part| vec![part; TRANSFER_BYTES]));
    [parts.concat(), b"end".to_vec()].concat()
}

/// Answers the first `count` requests with `response`. Returns the counter of all requests.
fn fail_first(store: &Store, count: usize, response: Response) -> Arc<AtomicUsize> {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    store.bucket().set_rule(move |_| {
        (counter.fetch_add(1, Ordering::SeqCst) < count).then(|| response.clone())
    });
    requests
}

#[track_caller]
fn assert_fails<T>(outcome: io::Result<T>, words: &[&str]) {
    let message = outcome.map(drop).unwrap_err().to_string();
    assert!(words.iter().all(|word| message.contains(word)), "{words:?}: {message}");
}

#[tokio::test]
async fn a_bucket_with_object_lock_takes_whole_objects_and_parts() {
    let store = Store::start();
    store.bucket().has_object_lock = true;
    let s3 = open(&store, &[]);
    for content in [1, 3].map(content_with_parts) {
        write(&s3, &content).await.unwrap();
        assert!(read(&s3, OBJECT).await.unwrap() == content);
    }
    assert!(s3.keeps_versions());
}

#[tokio::test]
async fn a_store_that_refuses_checksums_is_asked_once() {
    for content in [1, 2].map(content_with_parts) {
        let store = Store::start();
        let refusals = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&refusals);
        store.bucket().set_rule(move |request| {
            let is_refused = request.method == "PUT" && request.has_checksum();
            counter.fetch_add(is_refused.into(), Ordering::SeqCst);
            is_refused.then(|| Response::error(400, "InvalidArgument"))
        });
        let s3 = open(&store, &[]);
        write(&s3, &content).await.unwrap();
        assert!(read(&s3, OBJECT).await.unwrap() == content);
        let before = refusals.load(Ordering::SeqCst);
        write(&s3, b"next").await.unwrap();
        assert!(before > 0 && refusals.load(Ordering::SeqCst) == before && !s3.keeps_versions());

        let insisting = open(&store, &[("AWS_CHECKSUM_ALGORITHM", "sha256")]);
        assert_fails(write(&insisting, b"a").await, &["InvalidArgument"]);
    }
}

#[tokio::test]
async fn a_passing_400_fails_nothing_and_keeps_the_checksums() {
    for (count, code) in [(2, "KMS.ThrottlingException"), (1, "IncompleteBody")] {
        let store = Store::start();
        let s3 = open(&store, &[]);
        fail_first(&store, count, Response::error(400, code));
        write(&s3, b"first").await.unwrap();
        fail_first(&store, count, Response::error(400, code));
        assert_eq!(read(&s3, OBJECT).await.unwrap(), b"first");
        // Such a bucket refuses an upload without a checksum.
        store.bucket().has_object_lock = true;
        s3.write("audit/2.seg", Cursor::new(b"second")).await.unwrap();
    }
}

#[tokio::test]
async fn a_failed_upload_leaves_no_parts() {
    let store = Store::start();
    store.bucket().set_rule(|request| {
        let is_completion = request.method == "POST" && request.query.contains_key("uploadId");
        is_completion.then(|| Response::error(403, "QuotaExceeded"))
    });
    assert_fails(write(&open(&store, &[]), &content_with_parts(2)).await, &["raise the quota"]);
    assert!(store.bucket().uploads.is_empty() && store.bucket().objects.is_empty());
}

#[tokio::test]
async fn a_prefix_is_used_as_given_and_the_encoded_prefix_stays_readable() {
    for (prefix, given, encoded) in [
        ("", "", ""),
        ("/a//b/", "a/b/", "a/b/"),
        ("R&D +1=2", "R&D +1=2/", "R&D +1=2/"),
        ("team~zürich", "team~zürich/", "team%7Ez%C3%BCrich/"),
        ("a%20b/[#?]", "a%20b/[#?]/", "a%2520b/%5B%23%3F%5D/"),
        ("../a", "%2E%2E/a/", "%2E%2E/a/"),
    ] {
        let store = Store::start();
        let s3 = try_open(&store, prefix, &[]).unwrap();
        assert_eq!(s3.has_encoded_root(), given != encoded, "{prefix}");
        write(&s3, b"new").await.unwrap();
        assert_eq!(store.bucket().keys(""), [format!("{given}{OBJECT}")]);
        assert_eq!(s3.list("audit").await.unwrap().objects[0].path, OBJECT);
        for _also_when_missing in 0..2 {
            s3.delete(OBJECT).await.unwrap();
            assert!(store.bucket().objects.is_empty());
        }

        store.bucket().objects.insert(format!("{encoded}{OBJECT}"), b"old".to_vec());
        let listed = s3.list(&Root::Encoded.object("audit")).await.unwrap();
        assert_eq!(read(&s3, &listed.objects[0].path).await.unwrap(), b"old");
    }
}

#[tokio::test]
async fn a_listing_names_every_object_however_odd_its_key_is() {
    let store = Store::start();
    let foreign = ["", ".", "..", "/a", "\u{1}", "1.seg ", "<Key>", "copy/3.seg", "ü"];
    for name in foreign.into_iter().chain(["1.seg", "z.seg"]) {
        store.bucket().objects.insert(format!("p/audit/{name}"), Vec::new());
    }
    let listed = open(&store, &[]).list("audit").await.unwrap();
    let names = Vec::from_iter(listed.objects.iter().map(StoredObject::name));
    assert_eq!(names, ["\u{1}", ".", "..", "1.seg", "1.seg ", "<Key>", "z.seg", "ü"]);
    assert_eq!(listed.folders, ["audit/", "audit/copy"]);
}

#[tokio::test]
async fn hidden_and_cold_objects_are_told_from_missing_ones_and_from_an_outage() {
    let store = Store::start();
    store.bucket().has_object_lock = true;
    let s3 = try_open(&store, "R&D ü+", &[]).unwrap();
    let key = |name| format!("R&D ü+/audit/{name}");
    for name in ["1", "10", "2", "3", "cold", "old/4"] {
        store.bucket().objects.insert(key(name), name.into());
        assert!(name == "cold" || store.bucket().delete(&key(name)));
    }
    store.bucket().cold.insert(key("cold"));
    let hidden = s3.list_hidden("audit").await.unwrap().sorted();
    assert_eq!(
        Vec::from_iter(hidden.objects.iter().map(StoredObject::name)),
        ["1", "10", "2", "3"]
    );
    assert_eq!(hidden.folders, ["audit/old"]);
    assert_eq!(s3.list("audit").await.unwrap().objects[0].form, Form::Cold);
    let version = s3.find_hidden("audit/10").await.unwrap().unwrap().pop();
    assert_eq!(s3.read("audit/10", version).await.unwrap().1, 2);
    assert_eq!(s3.find_hidden("audit/4").await.unwrap(), Some(Vec::new()));
    for (name, expected) in
        [("1", Some(Absence::Hidden)), ("cold", Some(Absence::Cold)), ("4", None)]
    {
        let error = read(&s3, &format!("audit/{name}")).await.unwrap_err();
        assert_eq!((find_absence(&error), is_outage(&error)), (expected, false));
    }

    fail_first(&store, usize::MAX, Response::error(503, "SlowDown"));
    assert!(is_outage(&s3.list_hidden("audit").await.unwrap_err()) && !s3.has_unseen_versions());
    fail_first(&store, usize::MAX, Response::error(403, "AccessDenied"));
    assert!(s3.list_hidden("audit").await.unwrap().objects.is_empty() && s3.has_unseen_versions());
}

#[tokio::test]
async fn each_refusal_is_named_with_its_next_step() {
    let store = Store::start();
    let s3 = open(&store, &[]);
    for (status, code, advice) in [
        (403, "AccessDenied", "rights"),
        (403, "InvalidAccessKeyId", "AWS_ACCESS_KEY_ID"),
        (403, "RequestTimeTooSkewed", "clock"),
        (403, "InvalidObjectState", "archive"),
        (400, "ExpiredToken", "AWS_SESSION_TOKEN"),
        (400, "AuthorizationHeaderMalformed", "AWS_REGION to eu-west-1"),
    ] {
        let response =
            Response::error(status, code).with_header("x-amz-bucket-region", "eu-west-1");
        fail_first(&store, usize::MAX, response);
        assert_fails(s3.list("audit").await, &[code, advice]);
        assert_fails(read(&s3, OBJECT).await, &[code, advice]);
        assert_fails(write(&s3, b"a").await, &[code, advice]);
        assert_fails(s3.delete(OBJECT).await, &[code, advice]);
    }
    for (response, words) in [
        (Response::error(404, "NoSuchBucket"), "create the bucket"),
        (Response::error(507, "XMinioStorageFull"), "free space"),
        (Response::new(200, "<html></html>"), "the S3 port"),
        (Response::new(403, "<html>Blocked</html>"), "a proxy or a firewall"),
        (Response::new(401, "<html>Sign in</html>"), "a proxy or a firewall"),
        (Response::new(407, ""), "the proxy requires credentials"),
        (Response::new(413, "<html></html>"), "limits the size of requests"),
        (Response::new(200, vec![b' '; 17 << 20]), "16 MiB"),
        (Response::new(307, "").with_header("location", &store.endpoint()), "307"),
    ] {
        let requests = fail_first(&store, 1, response);
        assert_fails(s3.list("audit").await, &[words]);
        assert_eq!(requests.load(Ordering::SeqCst), 1, "{words}");
    }
    assert_eq!(read(&s3, OBJECT).await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn a_busy_store_gets_five_attempts() {
    let store = Store::start();
    let s3 = open(&store, &[]);
    fail_first(&store, 1, Response::error(503, "SlowDown"));
    write(&s3, b"a").await.unwrap();
    let requests = fail_first(&store, usize::MAX, Response::error(503, "SlowDown"));
    assert_fails(write(&s3, b"a").await, &["SlowDown", "try again later"]);
    assert_eq!(requests.load(Ordering::SeqCst), 5);
}

#[tokio::test]
async fn a_slow_download_succeeds_and_a_stall_fails() {
    let store = Store::start();
    store.bucket().objects.insert(format!("p/{OBJECT}"), vec![7; 60]);
    store.bucket().pause_per_byte = Duration::from_millis(25);
    assert_eq!(read(&open(&store, &[("AWS_READ_TIMEOUT", "1s")]), OBJECT).await.unwrap(), [7; 60]);
    assert_fails(read(&open(&store, &[("AWS_TIMEOUT", "100ms")]), OBJECT).await, &["AWS_TIMEOUT"]);

    let impatient = open(&store, &[("AWS_READ_TIMEOUT", "50ms")]);
    store.bucket().pause_per_byte = Duration::from_secs(60);
    assert_fails(read(&impatient, OBJECT).await, &["stalled", "AWS_READ_TIMEOUT"]);
    fail_first(&store, usize::MAX, Response::silence());
    assert_fails(write(&impatient, &vec![0; 1 << 20]).await, &["stalled"]);
}

#[tokio::test]
async fn a_small_silent_request_is_repeated_long_before_the_stall_limit() {
    let store = Store::start();
    let s3 = open(&store, &[("AWS_READ_TIMEOUT", "1h")]);
    fail_first(&store, 1, Response::silence());
    tokio::time::timeout(Duration::from_secs(60), write(&s3, b"key")).await.unwrap().unwrap();
    assert_eq!(read(&s3, OBJECT).await.unwrap(), b"key");
}

/// A pipe without a writer stands for a file on a hanging mount.
#[test]
fn a_hanging_token_file_holds_no_thread_of_the_runtime() {
    let store = Store::start();
    store.bucket().set_rule(|request| {
        let credentials = r#"{"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "c",
            "Expiration": "2100-01-01T00:00:00Z"}"#;
        (request.headers["authorization"] == "token").then(|| Response::new(200, credentials))
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    rustix::fs::mkfifoat(rustix::fs::CWD, &file, 0o600.into()).unwrap();
    let mut variables = store.variables();
    variables.retain(|(name, _)| !name.contains("ACCESS_KEY"));
    variables.push(("AWS_CONTAINER_CREDENTIALS_FULL_URI".into(), store.endpoint()));
    variables.push(("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE".into(), file.display().to_string()));
    variables.push(("AWS_METADATA_ENDPOINT".into(), store.endpoint()));
    let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));

    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().max_blocking_threads(1).build().unwrap().block_on(async {
        let s3 = S3Storage::open_with("bucket", "p", read_variables(variables).unwrap()).unwrap();
        let mut written = std::pin::pin!(write(&s3, b"key"));
        assert!(futures::poll!(&mut written).is_pending());
        let other_work = tokio::task::spawn_blocking(|| ());
        let other_work = tokio::time::timeout(Duration::from_secs(30), other_work).await;
        std::fs::write(&file, "token").unwrap();
        assert!(other_work.is_ok());
        written.await.unwrap();
    });
}

#[tokio::test]
async fn a_wrong_scheme_is_named() {
    let store = Store::start();
    assert_fails(try_open(&store, "p", &[("AWS_ALLOW_HTTP", "false")]), &["AWS_ALLOW_HTTP=true"]);
    let https = store.endpoint().replace("http", "https");
    let s3 = open(&store, &[("AWS_ENDPOINT_URL_S3", &https)]);
    assert_fails(s3.list("audit").await, &["does not speak TLS"]);
}

/// Lists a store that has `certificate`, with the content of a file in `variable`.
async fn list_over_tls(
    certificate: &rcgen::Certificate,
    key: &KeyPair,
    variable: &str,
    content: impl AsRef<[u8]>,
) -> io::Result<()> {
    let store = Store::start_with_tls(certificate, key);
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, content)?;
    let ignores_system = (variable != "SSL_CERT_FILE").to_string();
    let variables = [
        (variable, file.path().to_str().unwrap()),
        ("AWS_DISABLE_SYSTEM_CERTIFICATES", &ignores_system),
    ];
    try_open(&store, "p", &variables)?.list("audit").await.map(drop)
}

#[tokio::test]
async fn a_private_ca_is_trusted_from_a_file_as_people_save_it() {
    let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let ca = self_signed_parameters("ca.test");
    let pem = ca.self_signed(&ca_key).unwrap().pem();
    let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let leaf = leaf.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap();
    let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    for variable in ["AWS_CA_BUNDLE", "SSL_CERT_FILE"] {
        for file in [pem.as_bytes(), windows.as_bytes(), &utf16] {
            list_over_tls(&leaf, &key, variable, file).await.unwrap();
        }
        let only_key = list_over_tls(&leaf, &key, variable, key.serialize_pem()).await;
        assert_fails(only_key, &[variable, "no PEM certificate"]);
    }
    let unset = list_over_tls(&leaf, &key, "UNUSED", "").await;
    assert_fails(unset, &["unknown CA", "AWS_CA_BUNDLE"]);
    let endless = try_open(&Store::start(), "p", &[("AWS_CA_BUNDLE", "/dev/zero")]);
    assert_fails(endless, &["AWS_CA_BUNDLE", "/dev/zero"]);
}

#[tokio::test]
async fn a_self_signed_certificate_must_be_listed_current_and_for_the_host() {
    let key = KeyPair::generate().unwrap();
    let good = self_signed_parameters("127.0.0.1").self_signed(&key).unwrap();
    list_over_tls(&good, &key, "AWS_CA_BUNDLE", good.pem()).await.unwrap();

    let other_key = KeyPair::generate().unwrap();
    let other = self_signed_parameters("127.0.0.1").self_signed(&other_key).unwrap();
    assert_fails(
        list_over_tls(&other, &other_key, "AWS_CA_BUNDLE", good.pem()).await,
        &["unknown CA"],
    );
    let mut expired = self_signed_parameters("127.0.0.1");
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    for (parameters, cause) in
        [(expired, "expired"), (self_signed_parameters("a.test"), "subjectAltName")]
    {
        let listed = parameters.self_signed(&key).unwrap();
        assert_fails(list_over_tls(&listed, &key, "AWS_CA_BUNDLE", listed.pem()).await, &[cause]);
    }
}
