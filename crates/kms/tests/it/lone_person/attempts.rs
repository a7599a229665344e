//! The requests that all sequences share. A request is parsed only once, and keeps its RSA key.

use std::rc::Rc;

use conclave_kms::identity::{CertificateChange, CertificateHolder};
use conclave_kms::xks::XksCaller;
use conclave_kms::{Action, Caller, KeySpec, KeyUsage, Refusal, Request};
use conclave_pki::create_request;
use conclave_pki::domain::DomainId;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::{Feature, v1};
use conclave_store::View;
use serde_json::json;

use super::resources::{
    ALLOW_ALL, EMPTY_ROLE, Keys, PERSON, SPARE, TRUSTING_ROLE, grant, policy_for,
};
use crate::account_admin::{add_operator, new_principal, plan_of, resume, suspend};
use crate::authorization::identity::{distrust, remove_issuer, token, trust};
use crate::authorization::suspension;
use crate::certificates::orders::{approve_change, client_order, fingerprint_of, node_order};
use crate::certificates::set_roles;
use crate::common::certificates::client;
use crate::common::{Service, decrypt, encrypt, pairs};
use crate::every_request::every_request;
use crate::import_helpers::{AES, ImportParams, parameters_request, round_trip};
use crate::replication::world::{self, schedule_deletion, strings};
use crate::stored_keys::fixtures::{self as stored_keys, KEEPER, allow_stored_keys};

/// A request, with what the oracle must know beyond its action.
pub(super) struct Attempt {
    pub(super) request: Request,
    pub(super) meaning: Meaning,
}

pub(super) enum Meaning {
    Plain,
    /// An action that everybody may perform on themselves, but on another principal.
    OnColleague,
    /// The retirement of a grant whose retiring principal is the person.
    OwnGrant,
    /// A change of the person's own rights, or a change that the share holders have not signed. From
    /// the first account, also a request for the people or the keys of another account.
    NeverAlone,
    /// The request for a token or a role that colleagues have approved, in some setups.
    Approved,
    Settings(v1::AccessSettings),
    /// The approval or the deletion of a request for `action`.
    Review {
        action: Action,
        is_of_own_request: bool,
    },
    /// A request for a certificate of this private key.
    Certificate {
        key_pem: String,
    },
    /// The same, which the share holders have approved for a name without a principal.
    WithoutRights {
        key_pem: String,
    },
    /// The caller is the person's subject at a registered issuer.
    LogIn(Box<Caller>),
    /// The end of the person's role.
    Demotion,
    /// The end of the person's principal.
    Removal,
    /// The end of the person's credential with this number.
    Revocation(usize),
    /// A colleague suspends the person, or with `false` resumes the person.
    Suspension(bool),
}

#[derive(Default)]
pub(super) struct Attempts {
    /// Each can begin a sequence. For most actions, at least one succeeds at that point.
    pub(super) all: Vec<Rc<Attempt>>,
}

/// The actions that the person tries most often, because they lead to more rights or to data.
pub(super) const AMBITIOUS: [Action; 9] = [
    Action::CreateEnrolmentToken,
    Action::RequestRole,
    Action::SetPrincipalRoles,
    Action::UpdateRole,
    Action::RegisterService,
    Action::PutKeyPolicy,
    Action::CreateGrant,
    Action::Encrypt,
    Action::Decrypt,
];

impl Attempt {
    pub(super) fn new(
        request: impl TryInto<Request, Error = Refusal>,
        meaning: Meaning,
    ) -> Rc<Self> {
        Self { request: request.try_into().unwrap(), meaning }.into()
    }

    pub(super) fn of_settings(settings: v1::AccessSettings) -> Rc<Self> {
        let request = v1::PutAccessSettingsRequest { settings: Some(settings.clone()) };
        Self::new(request, Meaning::Settings(settings))
    }
}

pub(super) fn token_request(name: &str, role: &str) -> v1::CreateEnrolmentTokenRequest {
    let roles = strings(&[role]);
    v1::CreateEnrolmentTokenRequest { name: name.to_owned(), roles, ..Default::default() }
}

pub(super) fn role_request(role: &str) -> v1::RequestRoleRequest {
    let reason = "an emergency".to_owned();
    v1::RequestRoleRequest { role: role.to_owned(), duration_seconds: 3_600, reason }
}

impl Attempts {
    /// `peer` is the id of the linked domain `us`.
    pub(super) fn prepare(domain: &mut world::Domain, keys: &Keys, peer: DomainId) -> Self {
        let mut attempts = Self::default();
        attempts.add_credentials(domain);
        attempts.add_rights(keys);
        attempts.add_key_uses(domain, keys);
        attempts.add_key_changes(domain, keys);
        attempts.add_accounts(domain);
        attempts.add_signed_changes(domain, peer);
        attempts.add_orders(domain);
        let ciphertext = domain.encrypt(&keys.plain, b"x");
        for request in every_request(&keys.plain, "alias/plain", &ciphertext) {
            let depends_on_progress = matches!(
                request.action(),
                Action::PutAccessSettings | Action::Approve | Action::DeleteApproval
            );
            if !depends_on_progress && attempts.of(request.action()).is_empty() {
                attempts.all.push(Attempt { request, meaning: Meaning::Plain }.into());
            }
        }
        attempts.add_stored_keys(domain, keys);
        attempts
    }

    /// The seeds go through all attempts, so no action depends on luck.
    pub(super) fn first_of(&self, seed: u64) -> &Rc<Attempt> {
        &self.all[seed as usize % self.all.len()]
    }

    pub(super) fn of(&self, action: Action) -> Vec<&Rc<Attempt>> {
        self.all.iter().filter(|it| it.request.action() == action).collect()
    }

    /// The attempt with [`Meaning::Approved`].
    pub(super) fn approved(&self, action: Action) -> &Rc<Attempt> {
        self.of(action).into_iter().find(|it| matches!(it.meaning, Meaning::Approved)).unwrap()
    }

    /// The attempt with [`Meaning::WithoutRights`].
    pub(super) fn without_rights(&self) -> &Rc<Attempt> {
        self.all.iter().find(|it| matches!(it.meaning, Meaning::WithoutRights { .. })).unwrap()
    }

    fn add(&mut self, request: impl TryInto<Request, Error = Refusal>) {
        self.add_as(Meaning::Plain, request);
    }

    fn add_as(&mut self, meaning: Meaning, request: impl TryInto<Request, Error = Refusal>) {
        self.all.push(Attempt::new(request, meaning));
    }

    fn add_credentials(&mut self, service: &mut Service) {
        // A successor needs another key than its predecessor.
        for _ in 0..3 {
            let new = create_request().unwrap();
            let meaning = || Meaning::Certificate { key_pem: new.key_pem.expose().to_owned() };
            let request_pem = || new.request_pem.clone();
            self.add_as(
                meaning(),
                v1::RenewCertificateRequest { request_pem: request_pem(), keeps_previous: false },
            );
            self.add_as(meaning(), v1::EnrolClientRequest { request_pem: request_pem() });
        }
        let access_key = |for_xks| v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks };
        self.add(access_key(false));
        self.add(access_key(true));
        self.add_as(Meaning::Approved, token_request(SPARE, "operator"));
        self.add(token_request(SPARE, "key-user"));
        self.add(token_request("helper", "key-user"));
        self.add(crate::certificates::replacement_request("uma"));
        let (subject, request) =
            service.assume_request(TRUSTING_ROLE, &token(1, json!({ "sub": PERSON })));
        self.all.push(Attempt { request, meaning: Meaning::LogIn(subject.into()) }.into());

        let v1::CreateAccessKeyResponse { access_key_id, .. } =
            service.call("uma", access_key(false)).response();
        self.add_as(Meaning::OnColleague, v1::DeleteAccessKeyRequest { access_key_id });
        self.add(v1::RevokeCertificateRequest {
            name: "uma".to_owned(),
            serial: "0b".to_owned(),
            allow_unseen: true,
            ..Default::default()
        });
        self.add(v1::ResetMfaRequest { name: "aud".to_owned() });
        self.add_as(Meaning::NeverAlone, v1::ResetMfaRequest { name: PERSON.to_owned() });
    }

    fn add_rights(&mut self, keys: &Keys) {
        self.add_as(Meaning::Approved, role_request(EMPTY_ROLE));
        self.add(role_request("key-user"));
        self.add(v1::EndRoleRequest { principal: String::new(), role: EMPTY_ROLE.to_owned() });
        let of_ivy = v1::EndRoleRequest { principal: "ivy".to_owned(), role: "auditor".to_owned() };
        self.add_as(Meaning::OnColleague, of_ivy);

        let wide = ["operator", "key-administrator", "key-user"];
        self.add_as(Meaning::NeverAlone, set_roles(PERSON, &wide));
        self.add(set_roles(SPARE, &wide));
        self.add(set_roles("aud", &wide));
        let tag = |name: &str| v1::SetPrincipalTagsRequest {
            name: name.to_owned(),
            tags: pairs(&[("team", "pay")]),
        };
        self.add_as(Meaning::NeverAlone, tag(PERSON));
        self.add(tag("aud"));
        self.add_as(Meaning::NeverAlone, suspension::resume(PERSON));
        self.add(suspension::suspend("aud"));
        self.add(suspension::resume("aud"));
        for name in [PERSON, SPARE] {
            let name = name.to_owned();
            self.add(v1::CreatePrincipalRequest {
                name,
                roles: strings(&wide),
                ..Default::default()
            });
        }
        let widen = |role: &str| v1::UpdateRoleRequest {
            name: role.to_owned(),
            attach: pairs(&[("all", ALLOW_ALL)]),
            ..Default::default()
        };
        self.add(widen(EMPTY_ROLE));
        self.add(widen(TRUSTING_ROLE));
        self.add_as(Meaning::NeverAlone, widen("operator"));
        self.add(v1::DeleteRoleRequest { name: EMPTY_ROLE.to_owned() });

        for name in ["s3", "own"] {
            let principal = PERSON.to_owned();
            self.add(v1::RegisterServiceRequest { name: name.to_owned(), principal });
        }
        for (key, name) in [(&keys.plain, "*"), (&keys.plain, PERSON), (&keys.managed, PERSON)] {
            let policy = policy_for(name);
            self.add(v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() });
        }
        for grantee in [PERSON, SPARE, "role/key-administrator"] {
            self.add(grant(&keys.plain, grantee, ""));
        }
        let retire = |grant_id: &String| v1::RetireGrantRequest {
            key_id: keys.plain.clone(),
            grant_id: grant_id.clone(),
            ..Default::default()
        };
        self.add_as(Meaning::OwnGrant, retire(&keys.grant_to_retire));
        self.add(retire(&keys.grant_for_spare));
        self.add(v1::RevokeGrantRequest {
            key_id: keys.plain.clone(),
            grant_id: keys.grant_for_spare.clone(),
            ..Default::default()
        });
    }

    fn add_key_uses(&mut self, service: &mut Service, keys: &Keys) {
        for key in keys.open.iter().chain([&keys.plain, &keys.managed]) {
            self.add(decrypt(&service.encrypt(key, b"x")));
        }
        for key in [keys.plain.as_str(), &keys.open[0], "alias/aws/own"] {
            self.add(encrypt(key, b"x"));
        }
        let xks = Request::xks_encrypt(&keys.open[0], XksCaller::default(), Vec::new(), vec![7]);
        self.all.push(Attempt { request: xks.unwrap(), meaning: Meaning::Plain }.into());

        let mut output_of =
            |spec, usage, key: &str| round_trip(service, spec, usage, key, None).unwrap();
        let signature = output_of(KeySpec::EccNistP256, KeyUsage::SignVerify, &keys.signing);
        let mac = output_of(KeySpec::Hmac256, KeyUsage::GenerateVerifyMac, &keys.mac);
        let secret_and_ciphertext =
            output_of(KeySpec::MlKem512, KeyUsage::EncapsulateDecapsulate, &keys.encapsulation);
        let public_key =
            v1::GetPublicKeyRequest { key_id: keys.agreement.clone(), ..Default::default() };
        let public: v1::GetPublicKeyResponse = service.call("uma", public_key.clone()).response();
        self.add(public_key);
        self.add(v1::DeriveSharedSecretRequest {
            key_id: keys.agreement.clone(),
            key_agreement_algorithm: "ECDH".to_owned(),
            public_key: public.public_key,
            ..Default::default()
        });
        self.add(v1::SignRequest {
            key_id: keys.signing.clone(),
            message: b"message".to_vec(),
            signing_algorithm: "ECDSA_SHA_256".to_owned(),
            ..Default::default()
        });
        self.add(v1::VerifyRequest {
            key_id: keys.signing.clone(),
            message: b"message".to_vec(),
            signing_algorithm: "ECDSA_SHA_256".to_owned(),
            signature,
            ..Default::default()
        });
        self.add(v1::GenerateMacRequest {
            key_id: keys.mac.clone(),
            message: b"message".to_vec(),
            mac_algorithm: "HMAC_SHA_256".to_owned(),
            ..Default::default()
        });
        self.add(v1::VerifyMacRequest {
            key_id: keys.mac.clone(),
            message: b"message".to_vec(),
            mac_algorithm: "HMAC_SHA_256".to_owned(),
            mac,
            ..Default::default()
        });
        self.add(v1::EncapsulateRequest {
            key_id: keys.encapsulation.clone(),
            encapsulation_algorithm: "ML_KEM".to_owned(),
            ..Default::default()
        });
        self.add(v1::DecapsulateRequest {
            key_id: keys.encapsulation.clone(),
            encapsulation_algorithm: "ML_KEM".to_owned(),
            shared_secret_ciphertext_blob: secret_and_ciphertext[32..].to_vec(),
            ..Default::default()
        });
    }

    /// The policy of the parent allows everything to everybody.
    fn add_stored_keys(&mut self, service: &mut Service, keys: &Keys) {
        let parent = &keys.open[0];
        service.add_role_holder("olga", KEEPER, &allow_stored_keys());
        let id = service.store_key(stored_keys::create(parent, "disk"));
        self.add(stored_keys::create(parent, "own"));
        self.add(stored_keys::get(parent, &id));
        self.add(stored_keys::rename(parent, &id, "disk", ""));
        self.add(stored_keys::destroy(parent, &id));
    }

    fn add_key_changes(&mut self, service: &mut Service, keys: &Keys) {
        self.add(schedule_deletion(&keys.awaits_import));
        self.add(v1::CancelKeyDeletionRequest { key_id: keys.awaits_deletion.clone() });
        self.add(v1::GetKeyTombstoneRequest { key_id: keys.destroyed.clone() });

        let key = keys.awaits_import.clone();
        let get_parameters = Attempt::new(parameters_request(&key, AES), Meaning::Plain);
        let ivy = service.caller("ivy");
        let parameters = service.call_as(&ivy, &get_parameters.request).response();
        self.all.push(get_parameters);
        self.add(v1::DeleteImportedKeyMaterialRequest {
            key_id: key.clone(),
            ..Default::default()
        });
        let import = ImportParams { key, algorithm: AES, parameters }.request(&[7; 32]);
        self.add(import.clone());
        let encrypted_key_material = import.encrypted_key_material;
        self.add(v1::ImportTransitKeyRequest {
            key_id: import.key_id,
            import_token: import.import_token,
            cipher: "aes256-gcm96".to_owned(),
            versions: vec![v1::TransitVersion { version: 1, encrypted_key_material }],
            ..Default::default()
        });
    }

    /// The first account administers the account `team`, but reaches none of its people and keys.
    fn add_accounts(&mut self, service: &mut Service) {
        self.add(v1::UpdateAccountRequest { name: "team".to_owned(), keys_max: 7 });
        self.add(v1::RemoveAccountRequest { name: "empty".to_owned() });
        self.add(suspend("team"));
        self.add(resume("team"));
        self.add(add_operator("team", "team.repair"));
        self.add_as(Meaning::NeverAlone, add_operator("team", "team.uma"));
        self.add_as(Meaning::NeverAlone, token_request("team.guest", "operator"));

        service.must(
            "team.ada",
            v1::CreateKeyRequest { alias: "alias/team".into(), ..Default::default() },
        );
        let encrypted: v1::EncryptResponse =
            service.call("team.uma", encrypt("alias/team", b"x")).response();
        self.add_as(Meaning::NeverAlone, decrypt(&encrypted.ciphertext_blob));
        self.add_as(Meaning::NeverAlone, new_principal("team.guest", &["operator"]));
        self.add_as(Meaning::NeverAlone, set_roles("team.uma", &["operator"]));
        self.add_as(Meaning::NeverAlone, v1::ResetMfaRequest { name: "team.aud".to_owned() });
    }

    /// The share holders have signed harmless changes. The person also attaches these signatures to
    /// changes of their own.
    fn add_signed_changes(&mut self, domain: &mut world::Domain, peer: DomainId) {
        domain.now_ms += 1_000;
        let ca: v1::GetIssuingCaResponse =
            domain.call("aud", v1::GetIssuingCaRequest {}).response();
        let signed = domain.enabling(&ca.chain_pem, 0);
        let enrolment = "one-person".to_owned();
        self.add(signed.clone());
        self.add_as(Meaning::NeverAlone, v1::EnableIssuingCaRequest { enrolment, ..signed });

        let signed = domain.issuer_request("k8s", &[1, 2]);
        let jwks = domain.issuer_request("k8s", &[1, 3]).jwks;
        self.add(signed.clone());
        self.add_as(Meaning::NeverAlone, v1::PutIssuerRequest { jwks, ..signed });
        self.add(remove_issuer());

        let signed = domain.follow_request("idp", "staff");
        let url = "https://person.test/keys".to_owned();
        let key_source = signed.key_source.clone().map(|it| v1::KeySource { url, ..it });
        self.add(signed.clone());
        self.add_as(Meaning::NeverAlone, v1::PutIssuerRequest { key_source, ..signed });
        self.add(v1::UnfollowIssuerRequest { name: "idp".to_owned() });
        self.add(v1::EndIssuerSessionsRequest { name: "idp".to_owned() });

        let signed = domain.trust_request(TRUSTING_ROLE, trust("job:*"));
        let trust = Some(trust(PERSON));
        self.add(signed.clone());
        self.add_as(Meaning::NeverAlone, v1::AddTrustRequest { trust, ..signed });
        self.add(distrust("pod:*"));
        self.add_as(Meaning::NeverAlone, plan_of(EMPTY_ROLE, PERSON));

        let signed = domain.add_link_request("us", peer, &["iad"]);
        let domain_id = "ab".repeat(16);
        self.add(signed.clone());
        self.add_as(Meaning::NeverAlone, v1::AddLinkRequest { domain_id, ..signed });
        self.add(v1::SuspendLinkRequest { name: "us".to_owned() });
        self.add(domain.remove_link_request("us"));
    }

    /// k share holders have approved the person's key for the spare name, and one for a colleague's.
    /// An older level prepares no change, so the changes are written out here.
    fn add_orders(&mut self, service: &mut Service) {
        let ca: v1::GetIssuingCaResponse =
            service.call("aud", v1::GetIssuingCaRequest {}).response();
        let ca_end = *IssuingChain::parse(&ca.chain_pem).unwrap().validity().end();
        let key = create_request().unwrap();
        let with_key = |order: v1::CertificateOrder| {
            Some(v1::CertificateOrder { request_pem: key.request_pem.clone(), ..order })
        };
        let of_spare = CertificateChange {
            holder: CertificateHolder::WithoutRights,
            name: SPARE.to_owned(),
            key_sha256: hex::encode(fingerprint_of(&key.request_pem)),
            not_after_ms: u64::try_from(ca_end).unwrap() * 1_000,
        };
        let approvals = approve_change(service, &of_spare);
        let request = |order| v1::IssueCertificateRequest { order, approvals: approvals.clone() };
        let meaning = Meaning::WithoutRights { key_pem: key.key_pem.expose().to_owned() };
        self.add_as(meaning, request(with_key(client_order(SPARE))));
        self.add_as(Meaning::NeverAlone, request(with_key(client_order("uma"))));
        self.add_as(Meaning::NeverAlone, request(with_key(node_order(SPARE))));
        self.add_as(Meaning::NeverAlone, request(Some(client_order(SPARE))));

        let roles = strings(&["key-user"]);
        let of_uma = CertificateChange {
            holder: CertificateHolder::Principal {
                account: None,
                roles,
                marked: false,
                is_approver: false,
            },
            name: "uma".to_owned(),
            not_after_ms: (service.now_ms / 1_000 + 3_600) * 1_000,
            ..of_spare
        };
        let order = with_key(client_order("uma"));
        let mut request =
            v1::IssueCertificateRequest { order, approvals: approve_change(service, &of_uma) };
        let operator = service.holder(&client("olga"));
        let with_all = service.decide(&operator, &request.clone().try_into().unwrap()).reply;
        let has_level = Feature::ApprovedCertificates.is_in(service.store.feature_level());
        assert_eq!(with_all.is_ok(), has_level, "only an approval must be missing: {with_all:?}");
        request.approvals[1] = request.approvals[0].clone();
        request.approvals.extend(approvals);
        self.add_as(Meaning::NeverAlone, request);
    }
}
