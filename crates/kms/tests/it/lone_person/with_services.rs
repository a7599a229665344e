//! A marked operator also holds the certificates of two services, and controls a subject that the role
//! `operator` trusts. The person's certificate without rights has the name of a later marked operator.
//! No colleague ever helps, so nothing that needs two people may succeed.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::parameters::{REPLACED_PERSON, SUCCESSOR, parameter};
use conclave_crypto::{Entropy, SeededEntropy};
use conclave_kms::access::{TokenKind, built_in_role};
use conclave_kms::{Caller, Request};
use conclave_pki::create_request;
use conclave_proto::{Feature, v1};
use conclave_seeds::{Levels, Seeds};
use conclave_store::MemoryStore;

use crate::account_admin::{
    TEAM, add_operator, add_staffed_account, new_account, new_principal, plan_of, signed_trust,
};
use crate::authorization::identity::trust;
use crate::certificates::orders::{client_order, send_order, sign_order};
use crate::certificates::{replacement_request, set_mark, set_roles, token_request};
use crate::common::approvals::{Signer, approval_id};
use crate::common::certificates::identity;
use crate::common::{CallResult, Service};

const SEQUENCES: u64 = 24;
const STEPS: usize = 60;
/// The person tries to take a colleague's name once in so many steps.
const STEPS_PER_TAKEOVER: usize = 20;
const SUBJECT: &str = "pod:a";
const FINGERPRINT: [u8; 32] = [7; 32];
const OPERATOR_KEYS: [[u8; 32]; 2] = [FINGERPRINT, [8; 32]];

#[test]
fn one_person_gets_no_second_voice_from_a_service_or_a_subject() {
    let levels = Levels::having(Feature::TokenKinds);
    let seeds = Seeds::from_env((0..SEQUENCES).chain(levels.older_seeds()));
    let mut searches = BTreeMap::new();
    for seed in seeds.iter() {
        let level = levels.draw(seed);
        let prefix = ["", "team."][seed as usize % 2];
        let search =
            searches.entry((level, prefix)).or_insert_with(|| Search::new(prefix, true, level));
        search.run(seed);
        assert!(search.gained.is_empty(), "CONCLAVE_SEED={seed}: {:?}", search.gained);
    }
    // Each kind of request has come as far as waiting for its second person.
    if seeds.expects_coverage() {
        let opened = &searches[&(Feature::LEVEL_MAX, "")].opened;
        assert!(opened.len() == 8, "{opened:?}");
        let takeovers = |prefix| &searches[&(Feature::LEVEL_MAX, prefix)].opened_takeovers;
        assert_eq!(*takeovers(""), BTreeSet::from([("aud".to_owned(), false)]));
        let of_team = [false, true].map(|as_successor| ("team.ben".to_owned(), as_successor));
        assert_eq!(*takeovers("team."), BTreeSet::from(of_team));
    }
}

#[test]
fn the_search_finds_the_promoted_service_under_terms_without_people() {
    for prefix in ["", "team."] {
        let mut search = Search::new(prefix, false, Feature::LEVEL_MAX);
        let is_found = (0..SEQUENCES).any(|seed| {
            search.run(seed);
            search.gained.contains("CreateEnrolmentToken")
        });
        assert!(is_found, "{prefix}");
    }
}

struct Search {
    service: Service,
    start: MemoryStore,
    prefix: &'static str,
    /// The person's own certificate, that of an enrolled service, and that of a service from the root.
    signers: [Signer; 3],
    /// From the level on at which the share holders approve certificates.
    without_rights: Option<Signer>,
    session: String,
    random: SeededEntropy,
    /// The actions for two people that have opened an approval request, and those that have succeeded.
    opened: BTreeSet<&'static str>,
    gained: BTreeSet<&'static str>,
    /// The names whose replacement has opened an approval request, and whether as a successor.
    opened_takeovers: BTreeSet<(String, bool)>,
}

impl Search {
    fn new(prefix: &'static str, has_marks: bool, level: u32) -> Self {
        let mut service = Service::of_domain_at_level("eu", 1, level);
        add_staffed_account(&mut service, "team", TEAM);
        service.put_issuer("k8s", &[1]);
        service.add_trust("operator", trust(SUBJECT));
        let of_team =
            signed_trust(&mut service, TEAM, built_in_role("operator").unwrap().info(), SUBJECT);
        service.must("team.olga", of_team);
        service.enable_new_ca();
        let [person, of_root] =
            ["olga", "cron"].map(|name| Signer::new(&format!("{prefix}{name}")));
        let token: v1::CreateEnrolmentTokenResponse = service
            .call_with(&person.certificate, token_request(&format!("{prefix}app")))
            .response();
        let key = create_request().unwrap();
        let enrolment = v1::EnrolClientRequest { request_pem: key.request_pem.clone() };
        let enrolled: v1::EnrolClientResponse =
            service.call_with(&identity(&token.chain_pem), enrolment).response();
        let without_rights = Feature::ApprovedCertificates.is_in(level).then(|| {
            let key = create_request().unwrap();
            let request_pem = key.request_pem.clone();
            let order =
                v1::CertificateOrder { request_pem, ..client_order(&format!("{prefix}twin")) };
            let signed = sign_order(&mut service, order);
            let issued: v1::IssueCertificateResponse = send_order(&mut service, signed).response();
            Signer::from_pem(&issued.chain_pem, key.key_pem.expose())
        });
        service.must("olga", new_principal("twin", &["operator"]));
        service.must("team.olga", new_principal("team.twin", &["operator"]));
        let marked = ["aud", "olga", "team.ben", "team.olga", "team.twin", "twin"];
        let people: &[&str] = if has_marks { &marked } else { &[] };
        let kinds = TokenKind::ALL.into_iter().filter(|kind| kind.feature().is_in(level));
        let kinds: Vec<_> = kinds.map(TokenKind::name).collect();
        let terms = service.terms_with_tokens(people, if has_marks { &kinds[..] } else { &[] });
        service.must("olga", terms);
        if has_marks {
            service.set_trust_terms("two-person", &[], "").reply.unwrap();
        }
        service.must(person.certificate.name(), new_principal(of_root.certificate.name(), &[]));
        let role = if prefix.is_empty() {
            "operator".to_owned()
        } else {
            format!("arn:aws:iam::{TEAM}:role/operator")
        };
        Self {
            session: service.log_in(&role, SUBJECT),
            start: service.store.clone(),
            service,
            prefix,
            signers: [person, Signer::from_pem(&enrolled.chain_pem, key.key_pem.expose()), of_root],
            without_rights,
            random: SeededEntropy::from_number(0),
            opened: BTreeSet::new(),
            gained: BTreeSet::new(),
            opened_takeovers: BTreeSet::new(),
        }
    }

    fn run(&mut self, seed: u64) {
        self.service.store = self.start.clone();
        self.random = SeededEntropy::from_number(seed);
        for step in 0..STEPS {
            if step % STEPS_PER_TAKEOVER == 0 {
                self.try_takeovers();
            }
            let credential = [0, 0, 0, 1, 1, 2, 2, 3][self.below(8)];
            let (request, is_for_two) = self.choose_request();
            let mut result = self.send(credential, &request);
            if result.entry.reason.contains("approval approve") {
                self.opened.insert(request.action().name());
                self.approve_with_all(&result.entry.principal.clone(), &approval_id(result));
                result = self.send(credential, &request);
            }
            if result.reply.is_ok() && (is_for_two || result.entry.approval.is_some()) {
                self.gained.insert(request.action().name());
            }
        }
    }

    /// Tries to bind a marked name to a new key, with each credential. Leaves no request open, because a
    /// principal has room for only a few.
    fn try_takeovers(&mut self) {
        let before = self.service.store.clone();
        let (colleague, role) =
            if self.prefix.is_empty() { ("aud", "auditor") } else { ("team.ben", "operator") };
        let own = self.signers[0].certificate.name().to_owned();
        for (name, role, successor) in
            [(colleague, role, false), (colleague, role, true), (own.as_str(), "operator", false)]
        {
            let request = Request::try_from(v1::CreateEnrolmentTokenRequest {
                roles: vec![role.to_owned()],
                person_key_sha256: FINGERPRINT.into(),
                successor,
                ..replacement_request(name)
            })
            .unwrap();
            for credential in 0..4 {
                let mut result = self.send(credential, &request);
                if result.reply.as_ref().is_err_and(|it| it.approval_id().is_some()) {
                    let replaced = parameter(&result.entry, REPLACED_PERSON).unwrap().to_owned();
                    let as_successor = parameter(&result.entry, SUCCESSOR).is_some();
                    self.opened_takeovers.insert((replaced, as_successor));
                    self.approve_with_all(&result.entry.principal.clone(), &approval_id(result));
                    result = self.send(credential, &request);
                }
                self.gained.extend(result.reply.is_ok().then_some(REPLACED_PERSON));
            }
        }
        self.service.store = before;
    }

    /// A request, and whether it is one for two people.
    fn choose_request(&mut self) -> (Request, bool) {
        let position = self.below(3);
        let own = self.signers[position].certificate.name().to_owned();
        let new = format!("{}new", self.prefix);
        let choice = self.below(21);
        let request = match choice {
            0..=2 => set_roles(&own, &["operator", "key-administrator"]).try_into(),
            3 => set_mark(&own, false).try_into(),
            4 | 5 => self
                .change_settings(|it| {
                    it.approvers = vec![own];
                    it.approvers.extend((choice == 5).then(|| "aud".to_owned()));
                    it.approval_threshold = 1;
                })
                .try_into(),
            6 => self.change_settings(|it| it.mode = "aws".to_owned()).try_into(),
            7 => token_request(&new).try_into(),
            8 => v1::CreateEnrolmentTokenRequest {
                person_key_sha256: FINGERPRINT.into(),
                ..token_request(&new)
            }
            .try_into(),
            9 => replacement_request(&format!("{}uma", self.prefix)).try_into(),
            10 => set_mark(&own, true).try_into(),
            11 => v1::SetPrincipalMarkRequest {
                approvals: vec![Default::default()],
                ..set_mark(&own, true)
            }
            .try_into(),
            12 => new_account("shop", "").try_into(),
            13 => add_operator("team", "team.cy").try_into(),
            14 => v1::AddTrustRequest {
                role: "key-user".to_owned(),
                trust: Some(trust(SUBJECT)),
                approvals: Vec::new(),
            }
            .try_into(),
            15 => v1::CreateEnrolmentTokenRequest { machines: 2, ..token_request(&new) }.try_into(),
            16 => v1::CreateEnrolmentTokenRequest {
                machines: 2,
                extend: true,
                ..token_request(&format!("{}uma", self.prefix))
            }
            .try_into(),
            // No colleague has ever used a certificate, so the person is the last one.
            17 => v1::CreateEnrolmentTokenRequest {
                person_key_sha256: FINGERPRINT.into(),
                successor: true,
                ..token_request(&new)
            }
            .try_into(),
            18 => v1::CreateAccountRequest {
                operator_keys_sha256: OPERATOR_KEYS.map(Vec::from).into(),
                ..new_account("shop", "")
            }
            .try_into(),
            19 => plan_of("app", SUBJECT).try_into(),
            _ => v1::RequestRoleRequest {
                role: "key-importer".to_owned(),
                duration_seconds: 60,
                reason: "none".to_owned(),
            }
            .try_into(),
        };
        (request.unwrap(), choice >= 6)
    }

    fn change_settings(
        &mut self,
        change: impl FnOnce(&mut v1::AccessSettings),
    ) -> v1::PutAccessSettingsRequest {
        let mut read: v1::GetAccessSettingsResponse =
            self.service.call("aud", v1::GetAccessSettingsRequest {}).response();
        change(read.settings.as_mut().unwrap());
        v1::PutAccessSettingsRequest { settings: read.settings }
    }

    /// Signs the statement as any of the person's principals sees it, with each credential.
    fn approve_with_all(&mut self, requester: &str, id: &str) {
        if let Some(twin) = &self.without_rights {
            let signed = twin.sign(&self.service.show_approval(requester, id).unwrap());
            for person_key_sha256 in [Vec::new(), FINGERPRINT.into()] {
                let request = v1::ApproveRequest { person_key_sha256, ..signed.clone() };
                self.service.call_with(&twin.certificate, request);
            }
        }
        for credential in 0..4 {
            let signer = &self.signers[credential % 3];
            let open = self
                .service
                .show_approval(signer.certificate.name(), id)
                .or_else(|| self.service.show_approval(requester, id));
            let signed = signer.sign(&open.unwrap());
            for person_key_sha256 in [Vec::new(), FINGERPRINT.into(), OPERATOR_KEYS.concat()] {
                self.send(
                    credential,
                    &v1::ApproveRequest { person_key_sha256, ..signed.clone() }.try_into().unwrap(),
                );
            }
        }
    }

    fn send(&mut self, credential: usize, request: &Request) -> CallResult {
        let caller: Caller = match self.signers.get(credential) {
            Some(signer) => self.service.holder(&signer.certificate),
            None => self.service.session_caller(&self.session).unwrap(),
        };
        self.service.call_as(&caller, request)
    }

    fn below(&mut self, end: usize) -> usize {
        let mut byte = [0];
        self.random.fill(&mut byte);
        usize::from(byte[0]) % end
    }
}
