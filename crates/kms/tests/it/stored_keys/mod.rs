//! Stored keys. `journal/stored_keys.rs` has their restores, and `matrix/` the states of the parent.

mod access;
mod deletion;
mod external_ids;
pub(crate) mod fixtures;
mod formats;
mod life;
mod listing;
mod protection;

use conclave_audit::parameters::parameter;
use conclave_input::time::DAY_MS;
use conclave_kms::{Refusal, Request};
use conclave_proto::record::StoredKeyState;
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::{Feature, v1};
use conclave_store::{Kind, Outcome, View};

use self::fixtures::*;
use crate::common::Service;

const DENIED: &str = "AccessDeniedException";
const NOT_FOUND: &str = "NotFoundException unknown-stored-key";
const TAKEN: &str = "AlreadyExistsException";
const WRONG_STATE: &str = "KMSInvalidStateException stored-key-state";

/// A domain with the keeper, and the id of a key with the alias `alias/parent`.
fn with_parent() -> (Service, String) {
    add_parent(Service::new())
}

fn add_parent(service: Service) -> (Service, String) {
    let mut service = service.with_keeper();
    let parent = service.key("alias/parent");
    (service, parent)
}

/// The verdict on a request of the keeper.
fn attempt(service: &mut Service, request: impl TryInto<Request, Error = Refusal>) -> String {
    service.call(KEEPER, request).verdict()
}

/// Whether the keeper's `late` request conflicts, if it is decided before `meanwhile` and commits
/// afterwards.
#[track_caller]
fn conflicts(
    service: &mut Service,
    late: impl TryInto<Request, Error = Refusal>,
    meanwhile: impl FnOnce(&mut Service),
) -> bool {
    let caller = service.caller(KEEPER);
    let plan = service.decide(&caller, &late.try_into().unwrap());
    plan.reply.unwrap();
    meanwhile(service);
    matches!(service.store.commit(plan.body, service.now_ms), Outcome::Conflict { .. })
}

fn count_records(service: &Service, kind: Kind) -> usize {
    service.store.list(kind, None, usize::MAX).len()
}
