//! The certificates that get nothing, with their audit entries, and the warning before an expiry.

use std::fs;
use std::time::SystemTime;

use conclave_input::time::{HOUR, unix_time};
use conclave_pki::create_request;
use conclave_pki::issuing::{IssuingCa, IssuingChain, IssuingKey, RenewalRequest, Terms};
use conclave_proto::v1;
use conclave_proto::v1::audit_client::AuditClient;
use conclave_proto::v1::kms_client::KmsClient;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};
use tokio::runtime::Runtime;
use tonic::Code::{PermissionDenied, Unauthenticated, Unavailable};
use tonic::Status;
use tonic::transport::Channel;

use super::{
    assert_refused, command, connect, enable_ca, identity, node_certificate, node_info, refusals,
    renew, status, wait_audited,
};
use crate::harness::offline::every_secret_now;
use crate::harness::tls::{Ca, Certificate, HTTP_1, Metrics, get, refused};
use crate::harness::{Cluster, LONG, wait_for};

const DEV: &str = "spiffe://dev/client/dev";

#[test]
#[ignore = "long: waits"]
fn wrong_renewals_and_a_second_enrolment_are_refused_and_audited() {
    let (cluster, runtime) = (Cluster::start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    enable_ca(&cluster);
    let (ca, api) = (Ca::of(&cluster.pki()), &cluster.node("n1").api);
    let connect = |certificate: &Certificate| connect(&cluster, "n1", certificate);

    let first = ca.issue(DEV);
    let renewed = runtime.block_on(renew(connect(&first))).unwrap();
    command(&cluster, &format!("certificate revoke {}", identity(&first).serial())).unwrap();
    for certificate in [&first, &renewed] {
        assert_refused(
            runtime.block_on(renew(connect(certificate))),
            PermissionDenied,
            "is revoked",
        );
        wait_audited(&cluster, "RenewCertificate", &[identity(certificate).serial(), "is revoked"]);
    }

    let good = ca.issue(DEV);
    let mut for_other_name = empty_request();
    let other = "spiffe://dev/client/operator".try_into().unwrap();
    for_other_name.subject_alt_names.push(SanType::URI(other));
    let mut for_region = empty_request();
    for_region.distinguished_name.push(DnType::StateOrProvinceName, "elsewhere");
    for params in [for_other_name, for_region] {
        let before = refusals(&cluster, "RenewCertificate").len();
        let request = params.serialize_request(&KeyPair::generate().unwrap()).unwrap();
        let request = v1::RenewCertificateRequest {
            request_pem: request.pem().unwrap(),
            keeps_previous: false,
        };
        let refusal = runtime.block_on(KmsClient::new(connect(&good)).renew_certificate(request));
        assert_eq!(refusal.unwrap_err().code(), PermissionDenied);
        assert_eq!(refusals(&cluster, "RenewCertificate").len(), before + 1);
    }

    let node = node_certificate(&cluster, "n1");
    assert_refused(runtime.block_on(renew(connect(&node))), PermissionDenied, "TLS key alone");
    wait_audited(&cluster, "RenewCertificate", &["node/n1", "TLS key alone"]);

    // Only a certificate of a trusted CA gets an entry, and only one for many handshakes.
    let (from, to) = (SystemTime::now() - 2 * HOUR, SystemTime::now() - HOUR);
    let foreign = Ca::new("dev").issue_for(DEV, from, to);
    let expired = ca.issue_for(DEV, from, to);
    let try_often = || {
        for certificate in [&foreign, &expired, &expired] {
            runtime.block_on(refused(api, Some(certificate), &ca, "expired", HTTP_1));
        }
    };
    try_often();
    wait_audited(&cluster, "RejectCertificate", &[identity(&expired).serial(), "has expired"]);
    try_often();

    let request = v1::CreateEnrolmentTokenRequest { name: "new".to_owned(), ..Default::default() };
    let token = runtime.block_on(KmsClient::new(connect(&good)).create_enrolment_token(request));
    let token = token.unwrap().into_inner();
    let token = Certificate { cert_pem: token.chain_pem, key_pem: token.key_pem };
    assert_refused(runtime.block_on(status(connect(&token))), PermissionDenied, "enrolment token");
    let enrol = || {
        let request = v1::EnrolClientRequest { request_pem: create_request().unwrap().request_pem };
        runtime.block_on(KmsClient::new(connect(&token)).enrol_client(request))
    };
    enrol().unwrap();
    assert_refused(enrol(), PermissionDenied, "used already");
    wait_audited(&cluster, "EnrolClient", &[identity(&token).serial(), "used already"]);
    wait_audited(&cluster, "RejectCertificate", &[identity(&token).serial()]);
    assert_eq!(refusals(&cluster, "RejectCertificate").len(), 2);

    command(&cluster, "principal create gone --role key-user").unwrap();
    let removed = ca.issue("spiffe://dev/client/gone");
    runtime.block_on(status(connect(&removed))).unwrap();
    command(&cluster, "principal remove gone").unwrap();
    for (certificate, reason) in
        [(&first, "is revoked"), (&token, "enrolment token"), (&removed, "principal was removed")]
    {
        repetitions_get_the_reason_but_no_entry(&cluster, &runtime, certificate, reason);
    }
    wait_audited(&cluster, "RejectCertificate", &["gone", "principal was removed"]);
    let never_principal = ca.issue("spiffe://dev/client/scraper");
    runtime.block_on(status(connect(&never_principal))).unwrap();
    let before = refusals(&cluster, "GenerateRandom").len();
    for _ in 0..3 {
        let denied = runtime.block_on(generate_random(connect(&never_principal)));
        assert_refused(denied, PermissionDenied, "does not exist");
    }
    assert_eq!(refusals(&cluster, "GenerateRandom").len(), before + 3);
}

/// Calls with a refused certificate in each way: cheap, costly, in a batch, and without a decision.
fn repetitions_get_the_reason_but_no_entry(
    cluster: &Cluster,
    runtime: &Runtime,
    certificate: &Certificate,
    reason: &str,
) {
    let count_entries = || {
        let actions = ["GenerateRandom", "ListKeys", "Encrypt"];
        actions.map(|action| refusals(cluster, action).len()).iter().sum::<usize>()
    };
    let before = count_entries();
    runtime.block_on(async {
        let channel = connect(cluster, "n1", certificate);
        let mut kms = KmsClient::new(channel.clone());
        for _ in 0..2 {
            assert_refused(generate_random(channel.clone()).await, PermissionDenied, reason);
            let listed = kms.list_keys(v1::ListKeysRequest::default()).await;
            assert_refused(listed, PermissionDenied, reason);
        }
        let key_id = "alias/any".to_owned();
        let encrypt = v1::EncryptRequest { key_id, plaintext: vec![1], ..Default::default() };
        let request = Some(v1::batch_item::Request::Encrypt(encrypt));
        let items = vec![v1::BatchItem { request, ..Default::default() }; 20];
        let results = kms.batch(v1::BatchRequest { items }).await.unwrap().into_inner().results;
        let errors = results.into_iter().filter_map(|result| result.error);
        assert_eq!(errors.filter(|error| error.message.contains(reason)).count(), 20);

        assert_refused(status(channel.clone()).await, PermissionDenied, reason);
        let head = AuditClient::new(channel).head(v1::AuditHeadRequest::default()).await;
        assert_refused(head, PermissionDenied, reason);
        let ca = Ca::of(&cluster.pki());
        let metrics =
            get(&cluster.node("n1").api, Some(certificate), &ca, "/metrics").await.unwrap();
        assert!(metrics.starts_with("HTTP/1.1 403") && metrics.contains(reason), "{metrics}");
    });
    assert!(count_entries() <= before + 1, "{reason}");
}

async fn generate_random(channel: Channel) -> Result<(), Status> {
    let request = v1::GenerateRandomRequest { number_of_bytes: Some(1), ..Default::default() };
    KmsClient::new(channel).generate_random(request).await.map(drop)
}

#[test]
fn the_key_of_the_issuing_ca_alone_makes_nothing_that_a_node_accepts() {
    let (mut cluster, runtime) = (Cluster::start(1), Runtime::new().unwrap());
    enable_ca(&cluster);
    let first = Ca::of(&cluster.pki()).issue("spiffe://dev/client/operator");
    let genuine = runtime.block_on(async { renew(connect(&cluster, "n1", &first)).await }).unwrap();
    let signer = read_ca(&cluster);
    // The second certificate has the name and the serial of a recorded certificate.
    let clients =
        [forge(&signer, &first, "42"), forge(&signer, &first, identity(&genuine).serial())];
    let node = forge(&signer, &node_certificate(&cluster, "n1"), "43");

    runtime.block_on(async {
        for forged in &clients {
            let channel = connect(&cluster, "n1", forged);
            assert_refused(status(channel.clone()).await, PermissionDenied, "no record");
            assert_refused(renew(channel).await, PermissionDenied, "no record");
        }
        assert_refused(node_info(&cluster, "n1", &node).await, Unauthenticated, "no record");
        assert_refused(status(connect(&cluster, "n1", &node)).await, PermissionDenied, "no record");
    });
    wait_audited(&cluster, "RejectCertificate", &["node/n1", "no record"]);

    // A sealed node has the records too, but cannot know that they are complete.
    cluster.terminate("n1");
    cluster.restart("n1");
    cluster.wait_state("n1", "sealed");
    runtime.block_on(async {
        status(connect(&cluster, "n1", &genuine)).await.unwrap();
        assert_refused(
            status(connect(&cluster, "n1", &clients[1])).await,
            Unavailable,
            "no record",
        );
        assert_refused(node_info(&cluster, "n1", &node).await, Unavailable, "no record");
    });
}

#[test]
fn a_scraper_near_its_end_is_listed_and_reported_until_it_is_replaced() {
    let (cluster, runtime) = (Cluster::start(1), Runtime::new().unwrap());
    let (ca, api) = (Ca::of(&cluster.pki()), &cluster.node("n1").api);
    let scrape_until = |end| {
        let start = SystemTime::now() - 23 * HOUR;
        let certificate = ca.issue_for("spiffe://dev/client/scraper", start, end);
        let response = runtime.block_on(get(api, Some(&certificate), &ca, "/metrics")).unwrap();
        assert!(response.starts_with("HTTP/1.1 200"));
        let list = command(&cluster, "certificate list").unwrap().to_string();
        assert!(list.contains(identity(&certificate).serial()), "{list}");
    };
    let wait_reported = |count: u64| {
        wait_for("the problem", LONG, || {
            let doctor = cluster.command("doctor", &[]).output().unwrap().stdout;
            let is_reported = String::from_utf8(doctor).unwrap().contains("certificates-expiring");
            (is_reported == (count > 0)).then_some(())
        });
        wait_for("the leader's scan", LONG, || {
            let counted = Metrics::of(&cluster, "n1").find("conclave_client_expiring_certificates");
            (counted == Some(count)).then_some(())
        });
    };
    scrape_until(SystemTime::now() + HOUR);
    wait_reported(1);
    scrape_until(SystemTime::now() + 24 * HOUR);
    wait_reported(0);
}

fn empty_request() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
}

/// The CA with its key, as the memory of an open node has it.
fn read_ca(cluster: &Cluster) -> IssuingCa {
    let shares: Vec<_> = (1..=5).map(|number| cluster.share_file(number)).collect();
    let secrets = every_secret_now(cluster, "n1", &shares);
    let key = secrets.iter().find(|secret| secret.what == "key of the issuing CA").unwrap();
    let chain = fs::read_to_string(cluster.dir.path().join("issuing.pem")).unwrap();
    let (key, chain) = (IssuingKey::from_pkcs8(&key.bytes), IssuingChain::parse(&chain));
    IssuingCa { key: key.unwrap(), chain: chain.unwrap() }
}

/// A certificate with the name of `like`, signed outside the domain.
fn forge(signer: &IssuingCa, like: &Certificate, serial: &str) -> Certificate {
    let new = create_request().unwrap();
    let now = unix_time().as_secs().try_into().unwrap();
    let terms = Terms { serial: &hex::decode(serial).unwrap(), now, lifetime: 3_600 };
    let request = RenewalRequest::parse(&new.request_pem).unwrap();
    let forged = signer.renew(&identity(like), &request, terms).unwrap();
    Certificate { cert_pem: forged.chain_pem, key_pem: new.key_pem.expose().to_owned() }
}
