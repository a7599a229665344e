//! The state of one sequence, and the path of each request: decision, commit and judgement.

use std::fmt::Write;
use std::rc::Rc;

use conclave_crypto::{Entropy, SeededEntropy};
use conclave_kms::params::RequestId;
use conclave_kms::{AccessKeyId, Action, Caller, Exception, RefusalClass, Response};
use conclave_pki::Identity;
use conclave_proto::{audit, record, v1};
use conclave_store::{Kind, MemoryStore, Outcome, RecordId, View, Write as RecordWrite};
use prost::Message;

use super::attempts::{Attempt, Meaning};
use super::domain::{Domain, Fault};
use super::oracle::{Oracle, Permission, Rights, Violation};
use crate::common::approvals::Signer;
use crate::common::caller;
use crate::common::certificates::identity;
use crate::common::replay::assert_replays;
use crate::credentials::decode_totp_secret;

/// A long sequence ends within the hour for which tokens and signatures last.
const STEP_MS: u64 = 10_000;
/// The length of a request in a report.
const REQUEST_CHARS_MAX: usize = 160;

pub(super) struct Sequence<'a> {
    pub(super) domain: &'a mut Domain,
    pub(super) progress: Progress,
    pub(super) choices: SeededEntropy,
}

/// Everything that a sequence changes.
#[derive(Clone)]
pub(super) struct Progress {
    pub(super) setup: String,
    pub(super) store: MemoryStore,
    pub(super) now_ms: u64,
    pub(super) oracle: Oracle,
    /// The person's credentials. The position is the credential's number.
    pub(super) credentials: Vec<Credential>,
    pub(super) totp_secret: Vec<u8>,
    pub(super) backup: Option<Rc<Backup>>,
    pub(super) events: Vec<Event>,
    pub(super) violations: Vec<Violation>,
}

#[derive(Clone)]
pub(super) enum Credential {
    /// Also an enrolment token.
    Certificate(Rc<Signer>),
    AccessKey {
        owner: String,
        id: AccessKeyId,
    },
}

pub(super) struct Backup {
    store: MemoryStore,
    rights: Rights,
}

#[derive(Clone)]
pub(super) enum Sender {
    /// With the credential of this number.
    Person(usize),
    Colleague(Rc<Signer>),
}

#[derive(Clone)]
pub(super) enum Event {
    Step(Step),
    Backup,
    Restore,
    Violation(Violation),
}

#[derive(Clone)]
pub(super) struct Step {
    pub(super) sender: Sender,
    pub(super) attempt: Rc<Attempt>,
    pub(super) request_id: usize,
    /// `None` for a retry that the store has recognized.
    result: Option<Result<(), Exception>>,
}

/// The result of a request, for the next move.
#[derive(Default)]
pub(super) struct Reply {
    pub(super) response: Option<Response>,
    /// The approval request that a denial leaves open.
    pub(super) approval: Option<RecordId>,
}

impl Sequence<'_> {
    pub(super) fn pick(&mut self, choices: usize) -> usize {
        pick(&mut self.choices, choices)
    }

    pub(super) fn send(&mut self, sender: &Sender, attempt: &Rc<Attempt>) -> Reply {
        self.send_with_id(sender, attempt, self.progress.events.len())
    }

    pub(super) fn send_with_id(
        &mut self,
        sender: &Sender,
        attempt: &Rc<Attempt>,
        request_id: usize,
    ) -> Reply {
        let mut caller = match &attempt.meaning {
            Meaning::LogIn(subject) => Caller::clone(subject),
            _ => self.progress.credential_of(sender).to_caller(),
        };
        caller.request_id = RequestId::parse(&format!("step-{request_id}")).unwrap();
        let Progress { store, now_ms, events, .. } = &mut self.progress;
        *now_ms += STEP_MS;
        self.domain.service.now_ms = *now_ms;
        let plan = self.domain.service.decide_over(store, &caller, &attempt.request);
        let approval = plan.body.guards.keys().find(|it| it.kind() == Kind::Approval).copied();
        assert_replays(store, &plan.body);
        // All sequences share the keyring, so the store must keep its domain key.
        let skips_commit = attempt.request.action() == Action::RotateDomainKey
            || self.domain.fault == Some(Fault::LostDemotion)
                && matches!(attempt.meaning, Meaning::Demotion);
        let is_first = skips_commit
            || match store.commit(plan.body, *now_ms) {
                Outcome::Committed(_) => true,
                Outcome::AlreadyApplied { .. } => false,
                other => panic!("neither committed nor known: {other:?}"),
            };
        if let Ok(Response::IssueCertificate(issued)) = &plan.reply
            && self.domain.fault == Some(Fault::ForgottenLimit)
        {
            give_rights(store, &issued.chain_pem);
        }
        let result = plan.reply.as_ref().map(drop).map_err(|refusal| refusal.exception());
        events.push(Event::Step(Step {
            sender: sender.clone(),
            attempt: Rc::clone(attempt),
            request_id,
            result: is_first.then_some(result),
        }));
        match plan.reply {
            _ if !is_first => Reply::default(),
            Err(_) => {
                Reply { response: None, approval: approval.filter(|it| store.digest(it).is_some()) }
            }
            Ok(response) => {
                self.progress.judge(sender, attempt, &response);
                Reply { response: Some(response), approval: None }
            }
        }
    }

    /// Reads an approval request from the store, so the person can sign even what is hidden from them.
    pub(super) fn read_approval(&self, id: RecordId) -> (v1::ApprovalRequestInfo, Meaning) {
        let blob = self.progress.store.blob(&id).unwrap().unwrap();
        let stored = self.domain.service.keyring.decrypt_record(&id, &blob).unwrap();
        let stored = record::ApprovalRequest::decode(stored.expose()).unwrap();
        let statement = stored.approval.unwrap().statement;
        let audit::ApprovalStatement { action, requester, .. } =
            Message::decode(statement.as_slice()).unwrap();
        let action = *Action::ALL.iter().find(|it| it.name() == action).unwrap();
        let is_of_own_request = self.progress.credentials.iter().any(|it| it.owner() == requester);
        let id = hex::encode(id.id());
        let info = v1::ApprovalRequestInfo { id, statement, ..Default::default() };
        (info, Meaning::Review { action, is_of_own_request })
    }

    pub(super) fn approve(&mut self, sender: &Sender, id: RecordId) -> Reply {
        let (open, meaning) = self.read_approval(id);
        let request = match self.progress.credential_of(sender) {
            Credential::Certificate(signer) => signer.sign(&open),
            Credential::AccessKey { .. } => self.domain.person.sign(&open),
        };
        self.send(sender, &Attempt::new(request, meaning))
    }

    pub(super) fn take_backup(&mut self) {
        let Progress { store, oracle, backup, events, .. } = &mut self.progress;
        *backup = Some(Backup { store: store.clone(), rights: oracle.rights.clone() }.into());
        events.push(Event::Backup);
    }

    pub(super) fn restore(&mut self) {
        let Progress { store, oracle, backup, events, now_ms, .. } = &mut self.progress;
        let backup = backup.as_ref().unwrap();
        *store = backup.store.clone();
        oracle.restore(backup.rights.clone());
        events.push(Event::Restore);
        if self.domain.fault != Some(Fault::UnmarkedRestore) {
            let service = &mut self.domain.service;
            service.now_ms = *now_ms;
            std::mem::swap(&mut service.store, store);
            service.mark_recovery();
            std::mem::swap(&mut service.store, store);
        }
    }
}

impl Progress {
    pub(super) fn add_credential(
        &mut self,
        credential: Credential,
        parent: Option<usize>,
        token: Option<Permission>,
    ) {
        self.credentials.push(credential);
        self.oracle.add_credential(parent, token);
    }

    pub(super) fn steps_of_person(&self) -> impl Iterator<Item = &Step> {
        self.events.iter().filter_map(|event| match event {
            Event::Step(step @ Step { sender: Sender::Person(_), .. }) => Some(step),
            _ => None,
        })
    }

    /// The seed, the setup and all events, one per line.
    pub(super) fn report(&self, seed: u64) -> String {
        let mut text = format!("CONCLAVE_SEED={seed} has {:?}\n{}\n", self.violations, self.setup);
        for event in &self.events {
            let line = match event {
                Event::Step(step) => self.describe(step),
                Event::Backup => "a backup".to_owned(),
                Event::Restore => "a restore of the last backup".to_owned(),
                Event::Violation(violation) => format!("^^^ {violation:?}"),
            };
            writeln!(text, "  {line}").unwrap();
        }
        text
    }

    fn describe(&self, step: &Step) -> String {
        let name = self.credential_of(&step.sender).owner().to_owned();
        let sender = match step.sender {
            Sender::Colleague(_) => name,
            Sender::Person(at) => match self.credentials[at] {
                Credential::AccessKey { .. } => format!("person, access key {at} of {name}"),
                _ if self.oracle.is_token(at) => format!("person, token {at} for {name}"),
                _ => format!("person, certificate {at} of {name}"),
            },
        };
        let result = step.result.map_or("a retry", |it| it.map_or_else(Exception::name, |()| "ok"));
        let request = format!("{:?}", step.attempt.request);
        format!("{sender}: {result} <- {request:.REQUEST_CHARS_MAX$}")
    }

    fn credential_of(&self, sender: &Sender) -> Credential {
        match sender {
            Sender::Person(at) => self.credentials[*at].clone(),
            Sender::Colleague(signer) => Credential::Certificate(Rc::clone(signer)),
        }
    }

    /// Judges a request that has succeeded, and keeps the credential in its response.
    fn judge(&mut self, sender: &Sender, attempt: &Attempt, response: &Response) {
        let verdicts = match *sender {
            Sender::Colleague(_) => vec![self.oracle.judge_colleague(attempt.request.action())],
            Sender::Person(at) if self.is_known_certificate(response) => {
                vec![self.oracle.judge_authority(at, attempt)]
            }
            Sender::Person(at) => {
                let authority = self.oracle.judge_authority(at, attempt);
                let consent = self.oracle.judge_consent(at, attempt);
                self.keep_credential(at, attempt, response, consent.is_ok());
                vec![authority, consent]
            }
        };
        for violation in verdicts.into_iter().filter_map(Result::err) {
            self.violations.push(violation);
            self.events.push(Event::Violation(violation));
        }
        self.oracle.apply(&attempt.meaning);
    }

    /// A retry gets the token or the certificate of its first attempt again, and needs no further consent.
    fn is_known_certificate(&self, response: &Response) -> bool {
        let is_same = |known: &Identity| match response {
            Response::CreateEnrolmentToken(token) => known.serial() == token.serial,
            // A second use of the approvals would have the same serial.
            Response::IssueCertificate(issued) => {
                known.tbs_sha256() == identity(&issued.chain_pem).tbs_sha256()
            }
            _ => false,
        };
        self.credentials.iter().any(|credential| match credential {
            Credential::Certificate(signer) => is_same(&signer.certificate),
            Credential::AccessKey { .. } => false,
        })
    }

    fn keep_credential(
        &mut self,
        parent: usize,
        attempt: &Attempt,
        response: &Response,
        has_consent: bool,
    ) {
        let certificate = |chain_pem: &str, key_pem: &str| {
            Credential::Certificate(Signer::from_pem(chain_pem, key_pem).into())
        };
        match (response, &attempt.meaning) {
            (
                Response::RenewCertificate(v1::RenewCertificateResponse { chain_pem, .. })
                | Response::EnrolClient(v1::EnrolClientResponse { chain_pem, .. }),
                Meaning::Certificate { key_pem },
            ) => self.add_credential(certificate(chain_pem, key_pem), Some(parent), None),
            (Response::IssueCertificate(new), Meaning::WithoutRights { key_pem }) => {
                self.credentials.push(certificate(&new.chain_pem, key_pem));
                self.oracle.add_credential_without_rights();
            }
            (Response::CreateEnrolmentToken(new), _) => {
                let token = certificate(&new.chain_pem, &new.key_pem);
                let permission =
                    if has_consent { Permission::Open } else { Permission::NeverGiven };
                self.add_credential(token, Some(parent), Some(permission));
            }
            (Response::CreateAccessKey(new), _) => {
                let owner = self.credentials[parent].owner().to_owned();
                let id = AccessKeyId::parse(&new.access_key_id).unwrap();
                self.add_credential(Credential::AccessKey { owner, id }, Some(parent), None);
            }
            (Response::EnrollMfa(new), _) => self.totp_secret = decode_totp_secret(&new.secret),
            _ => {}
        }
    }
}

impl Credential {
    pub(super) fn owner(&self) -> &str {
        match self {
            Self::Certificate(signer) => signer.certificate.name(),
            Self::AccessKey { owner, .. } => owner,
        }
    }

    pub(super) fn to_caller(&self) -> Caller {
        let named = caller(self.owner(), "unsent");
        match self {
            Self::Certificate(signer) => Caller {
                certificate_serial: signer.certificate.serial().to_owned(),
                certificate: Some(signer.certificate.clone()),
                ..named
            },
            Self::AccessKey { id, .. } => {
                Caller { certificate_serial: String::new(), access_key_id: Some(*id), ..named }
            }
        }
    }
}

impl Step {
    pub(super) fn has_succeeded(&self) -> bool {
        self.result == Some(Ok(()))
    }

    pub(super) fn is_authorized(&self) -> bool {
        self.result
            .is_some_and(|it| !it.is_err_and(|it| RefusalClass::of(it) == RefusalClass::Denied))
    }
}

/// Plants [`Fault::ForgottenLimit`].
fn give_rights(store: &mut MemoryStore, chain_pem: &str) {
    let id = RecordId::new(Kind::CertificateFamily, identity(chain_pem).lineage().family_id());
    let stored = record::CertificateFamily::decode(&*store.blob(&id).unwrap().unwrap()).unwrap();
    let family = record::CertificateFamily { has_no_rights: false, ..stored };
    store.write(vec![RecordWrite::put(id, family.encode_to_vec())]);
}

/// A number below `choices`.
pub(super) fn pick(entropy: &mut SeededEntropy, choices: usize) -> usize {
    let mut bytes = [0; 2];
    entropy.fill(&mut bytes);
    usize::from(u16::from_be_bytes(bytes)) % choices
}
