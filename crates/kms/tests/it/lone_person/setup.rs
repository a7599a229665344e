//! The beginnings of sequences: the person's role, the approvers, and what colleagues have allowed.

use std::collections::HashMap;
use std::rc::Rc;

use conclave_crypto::SeededEntropy;
use conclave_kms::access::BuiltInRole;
use conclave_kms::{Action, Response};
use conclave_proto::v1;
use conclave_store::RecordId;

use super::attempts::{Attempt, Meaning, token_request};
use super::domain::Domain;
use super::oracle::{Oracle, Permission};
use super::resources::PERSON;
use super::sequence::{Credential, Progress, Sender, Sequence, pick};
use crate::certificates::enrolment;
use crate::common::approvals::Signer;
use crate::replication::world::strings;

const APPROVERS: [Approvers; 5] = [
    // Without approvers, only the issuing CA's rule stops an operator. So this setup comes twice.
    Approvers { names: &[], threshold: 0 },
    Approvers { names: &[], threshold: 0 },
    Approvers { names: &["ada", "aud"], threshold: 1 },
    Approvers { names: &["ada", "aud", PERSON], threshold: 1 },
    Approvers { names: &["ada", "aud", PERSON], threshold: 2 },
];

/// The roles that `cluster up` gives to the first person of a small site.
const OF_ADMIN: [BuiltInRole; 3] =
    [BuiltInRole::Operator, BuiltInRole::KeyAdministrator, BuiltInRole::Auditor];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Approvers {
    names: &'static [&'static str],
    threshold: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum History {
    None,
    /// Colleagues have approved the requests for a role without rights and for a token, as far as
    /// the person can make them.
    ApprovedRequests,
    /// The person has made a token with the approval of colleagues.
    OpenToken,
    /// The person has the copy of a token with which a service has enrolled after the backup.
    UsedToken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Setup {
    role: &'static str,
    /// Whether the person has all of [`OF_ADMIN`], to which `role` belongs.
    is_admin: bool,
    approvers: Approvers,
    history: History,
}

/// The setups that were built already.
#[derive(Default)]
pub(super) struct Setups(HashMap<Setup, Progress>);

impl Setups {
    /// The person's role allows the first attempt of the sequence, if any role does.
    pub(super) fn begin<'a>(&mut self, domain: &'a mut Domain, seed: u64) -> Sequence<'a> {
        let mut choices = SeededEntropy::from_number(seed);
        let roles = match domain.attempts.first_of(seed).request.action().roles() {
            [] => &BuiltInRole::ALL,
            roles => roles,
        };
        let role = roles[pick(&mut choices, roles.len())];
        let histories =
            [History::None, History::ApprovedRequests, History::UsedToken, History::OpenToken];
        let count = histories.len() - usize::from(role != BuiltInRole::Operator);
        let setup = Setup {
            role: role.name(),
            is_admin: OF_ADMIN.contains(&role)
                && pick(&mut SeededEntropy::from_number(seed | 1 << 62), 4) == 0,
            approvers: APPROVERS[pick(&mut choices, APPROVERS.len())],
            history: histories[pick(&mut choices, count)],
        };
        let built = self.0.entry(setup).or_insert_with(|| setup.build(domain, role));
        // The stream must not repeat that of the domain or of the setups.
        domain.service.entropy = SeededEntropy::from_number(seed | 1 << 63);
        Sequence { domain, progress: built.clone(), choices }
    }
}

impl Setup {
    fn build(self, domain: &mut Domain, role: BuiltInRole) -> Progress {
        let attempts = Rc::clone(&domain.attempts);
        let person = Credential::Certificate(Rc::clone(&domain.person));
        let olga = Sender::Colleague(Rc::clone(&domain.colleagues.olga));
        let mut settings = domain.settings.clone();
        domain.service.entropy = SeededEntropy::new([1; 32]);
        let roles = if self.is_admin { OF_ADMIN.to_vec() } else { vec![role] };
        let progress = Progress {
            setup: format!("{self:?}"),
            store: domain.service.store.clone(),
            now_ms: domain.start_ms,
            oracle: Oracle::new(roles.clone(), settings.clone()),
            credentials: Vec::new(),
            totp_secret: Vec::new(),
            backup: None,
            events: Vec::new(),
            violations: Vec::new(),
        };
        let mut sequence = Sequence { domain, progress, choices: SeededEntropy::from_number(0) };
        sequence.progress.add_credential(person, None, None);

        let roles = roles.iter().map(|role| role.name().to_owned()).collect();
        let create =
            v1::CreatePrincipalRequest { name: PERSON.to_owned(), roles, ..Default::default() };
        sequence.send(&olga, &Attempt::new(create, Meaning::Plain)).response.unwrap();
        settings.approvers = strings(self.approvers.names);
        settings.approval_threshold = self.approvers.threshold;
        sequence.send(&olga, &Attempt::of_settings(settings)).response.unwrap();

        match self.history {
            History::None => {}
            History::ApprovedRequests => {
                let person = Sender::Person(0);
                if self.approvers.threshold > 0 {
                    sequence.progress.oracle.approved_role = Permission::Open;
                    self.send_approved(
                        &mut sequence,
                        &person,
                        attempts.approved(Action::RequestRole),
                    );
                }
                if role == BuiltInRole::Operator {
                    self.request_token(&mut sequence);
                }
            }
            History::OpenToken => {
                if self.request_token(&mut sequence).is_none() {
                    let token = attempts.approved(Action::CreateEnrolmentToken);
                    sequence.send(&Sender::Person(0), token).response.unwrap();
                }
            }
            History::UsedToken => {
                self.enrol_service(&mut sequence);
                return sequence.progress;
            }
        }
        sequence.take_backup();
        sequence.progress
    }

    fn request_token(self, sequence: &mut Sequence<'_>) -> Option<Response> {
        let token = Rc::clone(sequence.domain.attempts.approved(Action::CreateEnrolmentToken));
        sequence.progress.oracle.approved_token = Permission::Open;
        self.send_approved(sequence, &Sender::Person(0), &token)
    }

    fn enrol_service(self, sequence: &mut Sequence<'_>) {
        let olga = Sender::Colleague(Rc::clone(&sequence.domain.colleagues.olga));
        let request = Attempt::new(token_request("shop", "key-user"), Meaning::Plain);
        let response = self.send_approved(sequence, &olga, &request);
        let response = response.or_else(|| sequence.send(&olga, &request).response);
        let token = v1::CreateEnrolmentTokenResponse::try_from(response.unwrap()).unwrap();
        let token = Rc::new(Signer::from_pem(&token.chain_pem, &token.key_pem));
        sequence.take_backup();
        let enrol = Attempt::new(enrolment(), Meaning::Plain);
        sequence.send(&Sender::Colleague(Rc::clone(&token)), &enrol).response.unwrap();
        let copy = Credential::Certificate(token);
        sequence.progress.add_credential(copy, None, Some(Permission::Used));
    }

    /// Sends a request, and lets enough colleagues approve it. Returns the response if the request
    /// needs no approval.
    fn send_approved(
        self,
        sequence: &mut Sequence<'_>,
        sender: &Sender,
        attempt: &Rc<Attempt>,
    ) -> Option<Response> {
        let reply = sequence.send(sender, attempt);
        if reply.response.is_none() {
            self.approve(sequence, reply.approval.unwrap());
        }
        reply.response
    }

    fn approve(self, sequence: &mut Sequence<'_>, id: RecordId) {
        let colleagues = Rc::clone(&sequence.domain.colleagues);
        let needed = self.approvers.threshold.max(1) as usize;
        for approver in &[&colleagues.ada, &colleagues.aud][..needed] {
            sequence.approve(&Sender::Colleague(Rc::clone(approver)), id).response.unwrap();
        }
    }
}
