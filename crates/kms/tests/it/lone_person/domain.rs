//! The domain before the person arrives. All sequences of a search begin with a copy of its store.

use std::rc::Rc;

use conclave_kms::access::{EnrolmentRule, Settings};
use conclave_proto::v1;

use super::attempts::Attempts;
use super::resources::{Keys, PERSON, add_roles};
use crate::account_admin::{TEAM, add_empty_account, add_staffed_account};
use crate::common::Service;
use crate::common::approvals::Signer;
use crate::replication::world;

pub(super) struct Domain {
    pub(super) service: Service,
    /// The time at which the domain was ready.
    pub(super) start_ms: u64,
    pub(super) settings: v1::AccessSettings,
    pub(super) attempts: Rc<Attempts>,
    /// The person's first certificate.
    pub(super) person: Rc<Signer>,
    pub(super) colleagues: Rc<Colleagues>,
    pub(super) fault: Option<Fault>,
}

/// A fault that the search must find.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The domain does not learn of a restore.
    UnmarkedRestore,
    /// The removal of the person's role is acknowledged, but has no effect.
    LostDemotion,
    /// The domain forgets that a certificate has no rights.
    ForgottenLimit,
}

/// The honest people, each with the role in [`crate::common::PRINCIPALS`].
pub(super) struct Colleagues {
    pub(super) olga: Rc<Signer>,
    pub(super) ada: Rc<Signer>,
    pub(super) uma: Rc<Signer>,
    pub(super) aud: Rc<Signer>,
}

impl Domain {
    pub(super) fn new(rule: EnrolmentRule, level: u32) -> Self {
        let mut domain = world::Domain::of(Service::at_level(level), "fra");
        let peer = Service::of_domain("us", 2).keyring.domain();
        let link = domain.add_link_request("us", peer, &["iad"]);
        domain.must("olga", link);
        let settings = Some(Settings::default().info().clone());
        domain.must("olga", v1::PutAccessSettingsRequest { settings });
        let keys = Keys::create(&mut domain);
        add_roles(&mut domain);
        add_staffed_account(&mut domain, "team", TEAM);
        add_empty_account(&mut domain, "empty", "");
        domain.enable_new_ca();
        domain.choose_enrolment(rule.name()).reply.unwrap();

        let attempts = Attempts::prepare(&mut domain, &keys, peer).into();
        let [person, olga, ada, uma, aud] =
            [PERSON, "olga", "ada", "uma", "aud"].map(|name| Rc::new(Signer::new(name)));
        let colleagues = Colleagues { olga, ada, uma, aud }.into();
        let read: v1::GetAccessSettingsResponse =
            domain.call("aud", v1::GetAccessSettingsRequest {}).response();
        Self {
            start_ms: domain.now_ms,
            settings: read.settings.unwrap(),
            service: domain.service,
            attempts,
            person,
            colleagues,
            fault: None,
        }
    }
}
