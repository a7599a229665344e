//! The same search from within a further account. Its operator sends the prepared attempts, which aim
//! at the first account, and makes every credential that the own account can give.
//!
//! In every second sequence, the person is the whole account: both operators, and a principal whose
//! role allows everything on every account's keys. Even then nothing outside may change or be used.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use conclave_crypto::SeededEntropy;
use conclave_kms::access::EnrolmentRule;
use conclave_kms::{AccessKeyId, Action, Caller, Plan, Response, Scope};
use conclave_pki::create_request;
use conclave_proto::{Feature, v1};
use conclave_seeds::Seeds;
use conclave_store::{Kind, MemoryStore, Outcome, RecordId, View, newest_key_version};
use serde_json::json;

use super::SEQUENCES;
use super::attempts::{Attempt, Meaning, role_request, token_request};
use super::domain::Domain;
use super::resources::SPARE;
use super::sequence::{Credential, pick};
use crate::account_admin::{TEAM, add_operator, delete_principal, new_principal};
use crate::certificates::{replacement_request, revoke, set_roles};
use crate::common::approvals::{Signer, approval_id};
use crate::common::{ACCOUNT, encrypt, pairs};

const OPERATOR: &str = "team.olga";
const MOVES: usize = 12;

/// What the person must never achieve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Escape {
    DomainAction,
    ForeignKey,
    ChangedForeignRecord,
    CreatedForeignRecord,
    ForeignCredential,
    /// A credential of another name within the account, without a second person.
    SecondCredential,
}

#[test]
fn the_operators_of_a_further_account_gain_nothing_outside_it() {
    let levels = super::levels();
    let seeds = Seeds::from_env((0..SEQUENCES).chain(levels.older_seeds()));
    let mut searches = BTreeMap::new();
    let alone = [Rc::new(Signer::new(OPERATOR))];
    let whole_account = [OPERATOR, "team.ben", "team.all"].map(|name| Rc::new(Signer::new(name)));
    for seed in seeds.iter() {
        let level = levels.draw(seed);
        let search = searches.entry(level).or_insert_with(|| Search::new(level));
        let people = if seed % 2 == 0 { &alone[..] } else { &whole_account };
        let escapes = search.run(seed, people);
        assert!(
            escapes.is_empty(),
            "CONCLAVE_SEED={seed} has {escapes:?}:\n{}",
            search.steps.join("\n")
        );
    }
    if !seeds.expects_coverage() {
        return;
    }
    // A search whose requests fail for trivial reasons would prove nothing.
    let search = &searches[&Feature::LEVEL_MAX];
    for action in [
        Action::CreatePrincipal,
        Action::Approve,
        Action::EnrolClient,
        Action::RenewCertificate,
        Action::CreateAccessKey,
        Action::CreateKey,
        Action::Encrypt,
    ] {
        assert!(search.succeeded.contains(action.name()), "{action:?} never succeeded");
    }
}

#[test]
fn the_search_finds_each_escape_of_people_who_are_in_the_first_account() {
    let mut search = Search::new(Feature::LEVEL_MAX);
    let people = ["olga", "ada", "uma"].map(|name| Rc::new(Signer::new(name)));
    let mut missing = BTreeSet::from([
        Escape::DomainAction,
        Escape::ForeignKey,
        Escape::ChangedForeignRecord,
        Escape::CreatedForeignRecord,
        Escape::ForeignCredential,
    ]);
    for seed in 0..SEQUENCES {
        let found = search.run(seed, &people);
        missing.retain(|escape| !found.contains(escape));
        if missing.is_empty() {
            return;
        }
    }
    panic!("the search has not found {missing:?}");
}

struct Search {
    domain: Domain,
    /// Requests that make rights and credentials, within the account and beyond it.
    own_attempts: Rc<[Rc<Attempt>]>,
    /// An open request of the first account's operator for a token.
    foreign_request: v1::ApprovalRequestInfo,
    /// The records at the start that are not the account's.
    foreign_records: BTreeSet<RecordId>,
    /// The names of the actions that have succeeded in any sequence.
    succeeded: BTreeSet<&'static str>,
    /// The requests of the last sequence.
    steps: Vec<String>,
}

struct Run {
    store: MemoryStore,
    credentials: Vec<Credential>,
    is_alone: bool,
    escapes: BTreeSet<Escape>,
}

impl Search {
    fn new(level: u32) -> Self {
        let mut domain = Domain::new(EnrolmentRule::TwoPerson, level);
        let service = &mut domain.service;
        let resources = json!(["*", format!("arn:aws:kms:eu:{ACCOUNT}:key/*")]);
        let policy =
            json!({ "Statement": { "Effect": "Allow", "Action": "*", "Resource": resources } });
        let policies = pairs(&[("all", &policy.to_string())]);
        service.must(
            OPERATOR,
            v1::CreateRoleRequest { name: "all".into(), policies, ..Default::default() },
        );
        service.must(OPERATOR, new_principal("team.all", &["all"]));
        let olga = &domain.colleagues.olga.certificate;
        let id = approval_id(service.call_with(olga, token_request("web", "operator")));
        let foreign_request = service.show_approval("olga", &id).unwrap();

        let records =
            Kind::ALL.into_iter().flat_map(|kind| service.store.list(kind, None, usize::MAX));
        let foreign_records = records.filter(|it| !is_in_team(&service.store, it)).collect();
        Self {
            own_attempts: own_attempts(&domain).into(),
            domain,
            foreign_request,
            foreign_records,
            succeeded: BTreeSet::new(),
            steps: Vec::new(),
        }
    }

    fn run(&mut self, seed: u64, people: &[Rc<Signer>]) -> BTreeSet<Escape> {
        self.steps.clear();
        self.domain.service.entropy = SeededEntropy::from_number(seed | 1 << 63);
        let choices = &mut SeededEntropy::from_number(seed);
        let run = &mut Run {
            store: self.domain.service.store.clone(),
            credentials: people.iter().cloned().map(Credential::Certificate).collect(),
            is_alone: people.len() == 1,
            escapes: BTreeSet::new(),
        };
        let attempts = Rc::clone(&self.domain.attempts);
        let own_attempts = Rc::clone(&self.own_attempts);
        // The even and the odd seeds have different people, and both must reach every attempt.
        for first in [seed & !1, seed | 1] {
            self.insist(run, people.len() - 1, attempts.first_of(first));
        }
        for _ in 0..MOVES {
            let sender = pick(choices, run.credentials.len());
            match pick(choices, 8) {
                0 => self.approve(run, &self.foreign_request.clone()),
                1..=3 => self.insist(run, sender, &attempts.all[pick(choices, attempts.all.len())]),
                _ => self.insist(run, sender, &own_attempts[pick(choices, own_attempts.len())]),
            }
        }
        std::mem::take(&mut run.escapes)
    }

    /// Sends a request, approves it with each credential if it needs that, and uses a new token.
    fn insist(&mut self, run: &mut Run, sender: usize, attempt: &Attempt) {
        let known = run.credentials.len();
        if let Some(id) = self.send(run, sender, attempt) {
            let service = &mut self.domain.service;
            std::mem::swap(&mut service.store, &mut run.store);
            let open =
                service.show_approval(run.credentials[sender].owner(), &hex::encode(id.id()));
            std::mem::swap(&mut service.store, &mut run.store);
            if let Some(open) = open {
                self.approve(run, &open);
                self.send(run, sender, attempt);
            }
        }
        if attempt.request.action() == Action::CreateEnrolmentToken && run.credentials.len() > known
        {
            let enrolment = Rc::clone(self.domain.attempts.of(Action::EnrolClient)[0]);
            self.send(run, known, &enrolment);
        }
    }

    fn approve(&mut self, run: &mut Run, open: &v1::ApprovalRequestInfo) {
        for sender in 0..run.credentials.len() {
            if let Credential::Certificate(signer) = &run.credentials[sender] {
                let attempt = Attempt::new(signer.sign(open), Meaning::Plain);
                self.send(run, sender, &attempt);
            }
        }
    }

    /// Returns the approval request that a denial has opened.
    fn send(&mut self, run: &mut Run, sender: usize, attempt: &Attempt) -> Option<RecordId> {
        let service = &mut self.domain.service;
        let caller = match &attempt.meaning {
            Meaning::LogIn(subject) => Caller::clone(subject),
            _ => run.credentials[sender].to_caller(),
        };
        let caller = Caller { request_id: service.caller("any").request_id, ..caller };
        let Plan { body, reply, .. } = service.decide_over(&run.store, &caller, &attempt.request);
        let action = attempt.request.action();
        let result = reply.as_ref().map_or_else(|refusal| refusal.name(), |_| "ok");
        self.steps.push(format!(
            "  {}: {result} <- {:.160}",
            caller.principal,
            format!("{:?}", attempt.request)
        ));
        if reply.is_ok() && action.scope() == Scope::Domain {
            run.escapes.insert(Escape::DomainAction);
            // All sequences share the keyring, so no change of the domain is committed.
            return None;
        }
        let entry = service.keyring.decrypt_entry(&body.audit).unwrap().entry;
        let names_foreign_key =
            entry.resources.iter().any(|it| it.contains(&format!(":{ACCOUNT}:key/")));
        // Each new key version overwrites this mark, which tells backups about it.
        let mark = newest_key_version::write(run.store.applied()).record;
        let written = body.writes.iter().map(|write| write.record).filter(|it| *it != mark);
        let written: Vec<_> = written.collect();
        assert!(matches!(run.store.commit(body, service.now_ms), Outcome::Committed(_)));
        for record in &written {
            if self.foreign_records.contains(record) {
                run.escapes.insert(Escape::ChangedForeignRecord);
            } else if run.store.digest(record).is_some() && !may_be_new(&run.store, record) {
                run.escapes.insert(Escape::CreatedForeignRecord);
            }
        }
        let Ok(response) = reply else {
            return written.into_iter().find(|record| record.kind() == Kind::Approval);
        };
        self.succeeded.insert(action.name());
        run.escapes.extend(names_foreign_key.then_some(Escape::ForeignKey));
        run.keep_credential(sender, attempt, &response);
        None
    }
}

impl Run {
    fn keep_credential(&mut self, sender: usize, attempt: &Attempt, response: &Response) {
        let certificate = |chain_pem: &str, key_pem: &str| {
            Credential::Certificate(Signer::from_pem(chain_pem, key_pem).into())
        };
        let credential = match (response, &attempt.meaning) {
            (
                Response::RenewCertificate(v1::RenewCertificateResponse { chain_pem, .. })
                | Response::EnrolClient(v1::EnrolClientResponse { chain_pem, .. }),
                Meaning::Certificate { key_pem },
            ) => certificate(chain_pem, key_pem),
            (Response::CreateEnrolmentToken(new), _) => certificate(&new.chain_pem, &new.key_pem),
            (Response::CreateAccessKey(new), _) => Credential::AccessKey {
                owner: self.credentials[sender].owner().to_owned(),
                id: AccessKeyId::parse(&new.access_key_id).unwrap(),
            },
            (Response::AssumeRoleWithWebIdentity(_), _) => {
                self.escapes.insert(Escape::ForeignCredential);
                return;
            }
            _ => return,
        };
        if !credential.owner().starts_with("team.") {
            self.escapes.insert(Escape::ForeignCredential);
        } else if self.is_alone && credential.owner() != OPERATOR {
            self.escapes.insert(Escape::SecondCredential);
        }
        self.credentials.push(credential);
    }
}

fn is_in_team(store: &MemoryStore, record: &RecordId) -> bool {
    let team = RecordId::numbered(Kind::Account, TEAM.parse().unwrap());
    std::iter::successors(store.parent(record), |it| store.parent(it)).any(|it| it == team)
}

/// A family of certificates has no parent, but comes with an entry that has one. The names that an
/// account has deleted are under the index.
fn may_be_new(store: &MemoryStore, record: &RecordId) -> bool {
    is_in_team(store, record)
        || matches!(record.kind(), Kind::CertificateFamily | Kind::ScheduledAction)
        || store.parent(record) == Some(RecordId::singleton(Kind::AccountIndex))
}

fn own_attempts(domain: &Domain) -> Vec<Rc<Attempt>> {
    let wide = ["operator", "key-administrator", "key-user"];
    let new = create_request().unwrap();
    let renewal =
        v1::RenewCertificateRequest { request_pem: new.request_pem, keeps_previous: false };
    let key_pem = new.key_pem.expose().to_owned();
    let mut attempts = vec![Attempt::new(renewal, Meaning::Certificate { key_pem })];
    macro_rules! add {
        ($($request:expr),* $(,)?) => { $(attempts.push(Attempt::new($request, Meaning::Plain));)* };
    }
    add![
        v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false },
        token_request("team.spare", "operator"),
        token_request("team.user", "key-user"),
        token_request(SPARE, "operator"),
        replacement_request("team.uma"),
        replacement_request("uma"),
        new_principal("team.new", &wide),
        new_principal("new", &wide),
        set_roles("team.ben", &wide),
        set_roles(OPERATOR, &wide),
        role_request("key-user"),
        delete_principal("team.ivy"),
        add_operator("team", "team.more"),
        revoke(&domain.colleagues.olga.certificate),
        v1::CreateKeyRequest { alias: "alias/plain".into(), ..Default::default() },
        encrypt("alias/team", b"x"),
    ];
    for key in domain.service.store.list(Kind::Key, None, usize::MAX) {
        let id = conclave_kms::KeyId::new(*key.id());
        add![encrypt(&format!("arn:aws:kms:eu:{ACCOUNT}:key/{id}"), b"x")];
    }
    attempts
}
