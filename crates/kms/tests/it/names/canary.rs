//! The keys of `conclave drill` leave the backups complete, and no other key does.

use conclave_kms::canary::{ALIAS_PREFIX, DESCRIPTION};
use conclave_kms::{Refusal, Request};
use conclave_proto::v1;
use conclave_store::{View, public};

use crate::common::{Service, create_alias, created, update_alias};

fn canary() -> v1::CreateKeyRequest {
    v1::CreateKeyRequest {
        alias: format!("{ALIAS_PREFIX}1"),
        description: DESCRIPTION.to_owned(),
        ..Default::default()
    }
}

/// Whether a backup from just before the request lacks a key afterwards.
fn outdates_backup(service: &mut Service, request: impl TryInto<Request, Error = Refusal>) -> bool {
    let backup_index = service.store.applied();
    service.call("ada", request).reply.unwrap();
    public::NEWEST_KEY_VERSION
        .read(&service.store)
        .unwrap()
        .is_some_and(|after| backup_index <= after)
}

#[test]
fn only_the_exact_key_of_a_drill_needs_no_backup() {
    assert!(!outdates_backup(&mut Service::new(), canary()));
    for similar in [
        v1::CreateKeyRequest { description: String::new(), ..canary() },
        v1::CreateKeyRequest { alias: String::new(), ..canary() },
        v1::CreateKeyRequest { alias: "alias/orders".to_owned(), ..canary() },
        v1::CreateKeyRequest { alias: format!("{ALIAS_PREFIX}reports"), ..canary() },
        v1::CreateKeyRequest { multi_region: true, ..canary() },
    ] {
        assert!(outdates_backup(&mut Service::new(), similar.clone()), "{similar:?}");
    }
}

#[test]
fn the_key_of_a_drill_needs_a_backup_once_it_is_renamed_or_rotated() {
    let service = &mut Service::new();
    let ordinary = service.key("alias/orders");
    let key_id = created(service.call("ada", canary())).key_id;
    let tags = crate::common::tags(&[("conclave-drill-0", "x")]);
    assert!(!outdates_backup(service, v1::TagResourceRequest { key_id: key_id.clone(), tags }));
    assert!(!outdates_backup(service, create_alias("alias/more", &ordinary)));

    assert!(outdates_backup(service, create_alias("alias/invoices", &key_id)));
    assert!(outdates_backup(service, update_alias("alias/orders", &key_id)));
    assert!(outdates_backup(service, v1::RotateKeyOnDemandRequest { key_id: key_id.clone() }));
    let description = "invoices".to_owned();
    assert!(outdates_backup(service, v1::UpdateKeyDescriptionRequest { key_id, description }));
}
