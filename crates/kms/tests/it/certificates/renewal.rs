//! A renewal keeps every name, and only a good certificate authorizes it.

use conclave_pki::inspect;
use conclave_pki::issuing::{IssuingCa, IssuingKey, RenewalRequest, Terms, renewal_time};
use conclave_proto::record;
use conclave_store::{Kind, RecordId, View};
use prost::Message;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

use super::*;

fn node() -> Arc<Identity> {
    let (name, region) = ("node-1".parse().unwrap(), "eu-west".parse().unwrap());
    let hosts = ["n1.example".to_owned(), "192.0.2.1".to_owned()];
    identity(&ROOT.issue_node(&name, Some(&region), &hosts, 365, start()).unwrap().certificate_pem)
}

fn request_with(change: impl FnOnce(&mut CertificateParams)) -> String {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    change(&mut params);
    params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap()
}

fn naming(uri: &'static str) -> String {
    request_with(|it| it.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())])
}

#[test]
fn a_client_gets_an_audited_successor_with_the_same_name() {
    let (mut service, first) = (with_ca(), client("uma"));
    let request_pem = naming("spiffe://test/client/uma");
    let result = service
        .call_with(&first, v1::RenewCertificateRequest { request_pem, keeps_previous: false });
    let entry = result.entry.clone();
    let renewed = identity(&result.response::<v1::RenewCertificateResponse>().chain_pem);
    assert_eq!(renewed.to_string(), "spiffe://test/client/uma");
    let now = i64::try_from(service.now_ms / 1000).unwrap();
    assert_eq!((renewal_time(&renewed), renewed.not_after()), (now + 1_800, now + 3_600));
    assert_eq!(parameter(&entry, "Serial"), renewed.serial());
    assert_eq!(parameter(&entry, "RenewedFrom"), first.serial());
    assert!(service.works(&renewed) && service.works(&first));
    let listed = service.listed(&renewed);
    assert!(listed.issued_by_domain && listed.renewed_from == first.serial());
}

#[test]
fn a_renewal_is_denied_for_other_names_and_for_bad_credentials() {
    let (mut service, first) = (with_ca(), client("uma"));
    for request_pem in [
        naming("spiffe://test/client/olga"),
        naming("spiffe://test/node/uma"),
        naming("spiffe://other/client/uma"),
        request_with(|it| it.distinguished_name.push(DnType::CommonName, "olga")),
        request_with(|it| it.distinguished_name.push(DnType::StateOrProvinceName, "us-east")),
    ] {
        let result = service
            .call_with(&first, v1::RenewCertificateRequest { request_pem, keeps_previous: false });
        assert_denied(result, "which the present certificate does not have");
    }
    assert_denied(service.call("uma", renewal()), "never an access key");
    assert_denied(service.call_with(&node(), renewal()), "TLS key alone");
    assert_denied(service.call_with(&client("nobody"), renewal()), "does not exist");

    let same_key = renewal();
    let renewed: v1::RenewCertificateResponse =
        service.call_with(&first, same_key.clone()).response();
    let renewed = identity(&renewed.chain_pem);
    assert_refused(service.call_with(&renewed, same_key), "generate a new key");
    service.now_ms += HOUR_MS + 1_000;
    assert_denied(service.call_with(&renewed, renewal()), "has expired");
}

#[test]
fn an_open_node_renews_with_the_same_hosts_and_region() {
    let (mut service, first) = (with_ca(), node());
    let renew = |pem: String| Request::renew_own_certificate(Arc::clone(&first), &pem).unwrap();
    let renewed: v1::RenewCertificateResponse =
        service.call_as_node(&renew(new_request())).response();
    let summary = inspect(&renewed.chain_pem).unwrap().remove(0);
    assert_eq!(summary.hosts, ["n1.example", "192.0.2.1"]);
    let renewed = summary.identity.unwrap();
    assert_eq!((renewed.to_string(), renewed.region()), (first.to_string(), first.region()));

    let moved = request_with(|it| it.distinguished_name.push(DnType::StateOrProvinceName, "us"));
    assert_denied(service.call_as_node(&renew(moved)), "the region \"us\"");
    let revocation = revoke(&first);
    assert!(Request::would_revoke(&service.store, &revocation, &renewed).unwrap());
    assert!(!Request::would_revoke(&service.store, &revocation, &node()).unwrap());
    service.revoke(&first);
    assert_denied(service.call_as_node(&renew(new_request())), "is revoked");
}

#[test]
fn a_ca_for_clients_renews_no_node() {
    let mut service = Service::new();
    let chain = service.new_ca_certificate(false);
    let error = Request::try_from(service.enabling(&chain, 3_600)).unwrap_err();
    assert!(error.message().contains("serverAuth"), "{error}");
    service.call("olga", service.enabling(&chain, 0)).reply.unwrap();
    let request = Request::renew_own_certificate(node(), &new_request()).unwrap();
    assert_refused(service.call_as_node(&request), "does not renew node certificates");
}

/// The attacker with an open node has the key of the CA.
#[test]
fn the_key_of_the_ca_alone_makes_no_accepted_certificate() {
    let mut service = with_ca();
    let id = RecordId::singleton(Kind::IssuingCa);
    let blob = service.store.blob(&id).unwrap().unwrap();
    let stored = service.keyring.decrypt_record(&id, &blob).unwrap();
    let stored = record::IssuingCa::decode(stored.expose()).unwrap();
    let stolen = IssuingCa {
        key: IssuingKey::from_pkcs8(&stored.key).unwrap(),
        chain: IssuingChain::parse(&stored.chain_pem).unwrap(),
    };
    let genuine = service.renew(&client("olga"));
    let entries = service.inventory().len();
    for serial in [vec![1], hex::decode(genuine.serial()).unwrap()] {
        let now = i64::try_from(service.now_ms / 1000).unwrap();
        let terms = Terms { serial: &serial, now, lifetime: 3_600 };
        let request = RenewalRequest::parse(&new_request()).unwrap();
        let forged = Arc::new(stolen.renew(&genuine, &request, terms).unwrap().identity);
        assert_denied(service.present(&forged), "has no record");
        assert_denied(Service::new().present(&forged), "has no record");
    }
    assert_eq!(service.inventory().len(), entries);
    assert_denied(Service::new().present(&genuine), "has no record");
}

#[test]
fn a_full_family_refuses_renewals_until_members_expire() {
    let (mut service, first, request) = (with_ca(), client("uma"), renewal());
    for _ in 0..255 {
        service.call_with(&first, request.clone()).reply.unwrap();
    }
    assert_refused(service.call_with(&first, renewal()), "256 unexpired certificates");
    service.now_ms += 2 * HOUR_MS;
    service.renew(&first);
    assert_eq!(service.revoke(&first).revoked_serials.len(), 241);
}
