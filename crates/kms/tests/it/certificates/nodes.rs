//! The certificates of a node in a restore, a recovery and a change of the members.

use conclave_kms::RequestContext;
use conclave_kms::certificates::{
    CertificateRefusal, CertificateStatus, certificate_status, issue_for_restore,
    record_recovered_node, revoke_node, revokes_removed_nodes,
};
use conclave_kms::identity::IdentityChange;
use conclave_pki::IdentityKind;
use conclave_pki::issuing::{RenewalRequest, Subject};
use conclave_proto::record;
use conclave_seal::Roster;
use conclave_store::{Kind, RecordId, View};
use prost::Message;

use super::inventory::prune;
use super::*;

const NAME: &str = "node-2";

fn look_up<T>(service: &mut Service, lookup: impl FnOnce(&mut RequestContext<'_>) -> T) -> T {
    let (store, node) = (service.store.clone(), Caller::node("node-1"));
    lookup(&mut service.ctx(&store, &node))
}

fn hosts() -> Vec<String> {
    vec!["n2.example".to_owned()]
}

fn from_root() -> Arc<Identity> {
    let issued = ROOT.issue_node(&NAME.parse().unwrap(), None, &hosts(), 365, start());
    identity(&issued.unwrap().certificate_pem)
}

fn from_backup(service: &mut Service) -> Result<Arc<Identity>, Refusal> {
    let subject = Subject::parse(IdentityKind::Node, NAME, &hosts(), None).unwrap();
    let request = RenewalRequest::parse(&new_request()).unwrap();
    let cluster = "test".parse().unwrap();
    let issued = look_up(service, |ctx| issue_for_restore(ctx, &cluster, &subject, &request));
    issued.unwrap().map(|issued| Arc::new(issued.identity))
}

fn approve_order(service: &mut Service) -> v1::IssueCertificateRequest {
    let order = Some(v1::CertificateOrder {
        kind: "node".to_owned(),
        name: NAME.to_owned(),
        hosts: hosts(),
        region: String::new(),
        request_pem: new_request(),
    });
    let prepare = v1::PrepareCertificateRequest { order: order.clone() };
    let prepared: v1::PrepareCertificateResponse = service.call("olga", prepare).response();
    let change: IdentityChange = serde_json::from_str(&prepared.change).unwrap();
    v1::IssueCertificateRequest {
        order,
        approvals: service.operator_approvals(&change.to_action()),
    }
}

fn from_share_holders(service: &mut Service) -> Arc<Identity> {
    let request = approve_order(service);
    let issued: v1::IssueCertificateResponse =
        service.call_with(&client("olga"), request).response();
    identity(&issued.chain_pem)
}

fn renew_node(service: &mut Service, present: &Arc<Identity>) -> Arc<Identity> {
    let request = Request::renew_own_certificate(Arc::clone(present), &new_request()).unwrap();
    let renewed: v1::RenewCertificateResponse = service.call_as_node(&request).response();
    identity(&renewed.chain_pem)
}

fn status(service: &Service, certificate: &Identity) -> CertificateStatus {
    certificate_status(&service.store, certificate).unwrap()
}

/// Returns the recorded serials.
fn recover(service: &mut Service, configured: &Identity, active: &Identity) -> Vec<String> {
    let recorded = look_up(service, |ctx| record_recovered_node(ctx, configured, active)).unwrap();
    if !recorded.writes.is_empty() {
        service.store.write(recorded.writes);
    }
    recorded.serials
}

/// Returns the revoked serials, and whether any record has changed.
fn remove(service: &mut Service, successor: Option<&Identity>) -> (Vec<String>, bool) {
    let mut inventory = service.inventory();
    inventory.retain(|it| it.kind == "node" && it.name == NAME);
    let revoked = look_up(service, |ctx| revoke_node(ctx, &inventory, successor)).unwrap();
    let has_changed = !revoked.writes.is_empty();
    if has_changed {
        service.store.write(revoked.writes);
    }
    (revoked.serials, has_changed)
}

#[test]
fn a_certificate_from_a_backup_works_only_after_the_recovery_of_its_node() {
    for mut service in [Service::new(), Service::before(Feature::ApprovedCertificates)] {
        service.enable_new_ca();
        let own = from_backup(&mut service).unwrap();
        assert_eq!(own.not_after().unsigned_abs(), service.now_ms / 1000 + 3_600);
        assert_eq!(status(&service, &own), CertificateStatus::Unrecorded);

        assert_eq!(recover(&mut service, &own, &own), [own.serial()]);
        assert_eq!(status(&service, &own), CertificateStatus::Good);
        assert!(recover(&mut service, &own, &own).is_empty());
        let listed = service.listed(&own);
        assert!(listed.state == "valid" && !listed.descends_from_token, "{listed:?}");
        // A node of version 0.5 does not know this field.
        let id = RecordId::new(Kind::CertificateFamily, own.lineage().family_id());
        let blob = service.store.blob(&id).unwrap().unwrap();
        let family = record::CertificateFamily::decode(&blob[..]).unwrap();
        let level = service.store.feature_level();
        assert_eq!(family.is_approved, Feature::ApprovedCertificates.is_in(level));
        renew_node(&mut service, &own);
    }
}

#[test]
fn only_a_valid_issuing_ca_for_nodes_signs_from_a_backup() {
    let assert_refusal = |service: &mut Service, expected: CertificateRefusal| {
        assert_eq!(from_backup(service), Err(expected.into()));
    };
    let mut service = Service::new();
    assert_refusal(&mut service, CertificateRefusal::NoCa);
    let chain = service.new_ca_certificate(false);
    service.call("olga", service.enabling(&chain, 0)).reply.unwrap();
    assert_refusal(&mut service, CertificateRefusal::NoNodeRenewal);

    let mut expired = with_ca();
    expired.now_ms += 1_001 * DAY_MS;
    assert_refusal(&mut expired, CertificateRefusal::CaNotValid);
    let mut retired = with_ca();
    retired.call("olga", v1::RetireIssuingCaRequest {}).reply.unwrap();
    assert_refusal(&mut retired, CertificateRefusal::NoCa);
}

#[test]
fn a_recovery_records_a_lost_renewal_as_a_descendant_unless_it_is_revoked() {
    let mut service = with_ca();
    let configured = from_root();
    let first = renew_node(&mut service, &configured);
    let backup = service.store.clone();
    let second = renew_node(&mut service, &first);

    service.store = backup.clone();
    assert_eq!(recover(&mut service, &configured, &second), [second.serial()]);
    assert_eq!(status(&service, &second), CertificateStatus::Good);
    service.revoke(&first);
    assert_eq!(status(&service, &second), CertificateStatus::Revoked);

    service.store = backup;
    service.revoke(&first);
    assert!(recover(&mut service, &configured, &second).is_empty());
    assert_eq!(status(&service, &second), CertificateStatus::Revoked);
}

#[test]
fn only_a_first_ca_for_nodes_makes_removals_revoke_certificates() {
    let revokes = |service: &mut Service| look_up(service, revokes_removed_nodes).unwrap();
    let mut new = with_ca();
    assert!(revokes(&mut new));
    new.call("olga", v1::RetireIssuingCaRequest {}).reply.unwrap();
    new.now_ms += 1_000;
    let chain = new.new_ca_certificate(false);
    new.call("olga", new.enabling(&chain, 0)).reply.unwrap();
    assert!(revokes(&mut new));

    let mut for_clients = Service::new();
    let chain = for_clients.new_ca_certificate(false);
    for_clients.call("olga", for_clients.enabling(&chain, 0)).reply.unwrap();
    for_clients.enable_new_ca();
    assert!(!revokes(&mut for_clients));

    let mut upgraded = Service::before(Feature::RevokedNodes);
    upgraded.enable_new_ca();
    upgraded.raise_to(Feature::LEVEL_MAX);
    upgraded.enable_new_ca();
    assert!(!revokes(&mut upgraded));

    let flag = record::IssuingCa { revokes_removed_nodes: true, ..Default::default() };
    assert_eq!(hex::encode(flag.encode_to_vec()), "5801");
}

#[test]
fn a_removal_revokes_what_the_node_has_used_and_spares_its_successor() {
    let mut service = with_ca();
    let configured = from_root();
    let renewed = renew_node(&mut service, &configured);
    let unused = from_share_holders(&mut service);

    assert_eq!(remove(&mut service, Some(&*configured)), (Vec::new(), false), "a new disk");
    let serials = vec![configured.serial().to_owned(), renewed.serial().to_owned()];
    let before = service.store.clone();
    for successor in [None, Some(&*unused)] {
        service.store = before.clone();
        assert_eq!(remove(&mut service, successor), (serials.clone(), true));
        assert_eq!(status(&service, &configured), CertificateStatus::Revoked);
        assert_eq!(status(&service, &renewed), CertificateStatus::Revoked);
        assert_eq!(status(&service, &unused), CertificateStatus::Good);
        assert_eq!(remove(&mut service, successor), (serials.clone(), false), "a retry");
    }
}

#[test]
fn a_renewal_during_a_removal_is_revoked_too() {
    let mut service = with_ca();
    let renewed = renew_node(&mut service, &from_root());
    let inventory = service.inventory();
    let revoked = look_up(&mut service, |ctx| revoke_node(ctx, &inventory, None)).unwrap();
    let late = renew_node(&mut service, &renewed);
    service.store.write(revoked.writes);
    assert_eq!(status(&service, &late), CertificateStatus::Revoked);
}

#[test]
fn the_removal_of_a_node_ends_earlier_approvals_of_its_certificate() {
    let mut service = with_ca();
    let request = approve_order(&mut service);
    service.now_ms += 1_000;
    let mut roster = Roster::read(&service.store).unwrap().unwrap();
    let leaving = record::Member { name: NAME.to_owned(), ..Default::default() };
    roster.add_former(leaving, service.now_ms, 0);
    service.store.write(vec![roster.to_write()]);
    assert_denied(service.call_with(&client("olga"), request), "approve again");
    from_share_holders(&mut service);
}

#[test]
fn pruning_keeps_the_last_revocation_of_a_lost_node_until_its_removal() {
    let mut service = with_ca();
    let first = renew_node(&mut service, &from_root());
    service.now_ms += 60_000;
    let last = renew_node(&mut service, &first);
    service.revoke(&first);
    service.now_ms += 900 * DAY_MS;
    for (removed_ms, kept) in [(0, vec![last.serial()]), (service.now_ms, Vec::new())] {
        let mut roster = Roster::read(&service.store).unwrap().unwrap();
        let leaving = record::Member { name: NAME.to_owned(), ..Default::default() };
        roster.add_former(leaving, removed_ms, 0);
        service.store.write(vec![roster.to_write()]);
        prune(&mut service);
        let inventory = service.inventory();
        assert_eq!(Vec::from_iter(inventory.iter().map(|it| it.serial.as_str())), kept);
    }
}
