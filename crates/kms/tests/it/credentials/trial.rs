//! A domain in which a credential is created and presented. Its owner is a principal or a subject
//! with the stored role `duty`, in the first account or in the account `team`.

use std::sync::Arc;

use conclave_crypto::totp;
use conclave_kms::access::Settings;
use conclave_kms::certificates::{certificate_status, find_principal_refusal};
use conclave_kms::links::LinkPeer;
use conclave_kms::xks::XksCaller;
use conclave_kms::{AccessKeyId, Action, Caller, Refusal, Request, Scope, find_access_key};
use conclave_pki::Identity;
use conclave_proto::link::SyncKeyRequest;
use conclave_proto::v1;
use conclave_store::MemoryStore;
use serde_json::json;

use super::base32::decode_totp_secret;
use super::kinds::CredentialKind;
use crate::account_admin::{TEAM, add_staffed_account, new_principal, signed_trust};
use crate::authorization::identity::{token, trust};
use crate::certificates::orders::{client_order, issue};
use crate::certificates::{enrolment, renewal, replacement_request, token_request};
use crate::common::approvals::{Signer, approval_id};
use crate::common::certificates::{client, identity};
use crate::common::{ACCOUNT, CallResult, Service, created, encrypt, pairs};
use crate::replication::world::{EU, IE, World, rotate, strings};

const OWNER: &str = "owner";
pub(super) const ROLE: &str = "duty";
pub(super) const SUBJECT: &str = "pod:a";
pub(super) const ALLOW_ALL: &str =
    r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
/// The address of a request that meets [`Condition::Network`].
pub(super) const OFFICE: &str = "198.51.100.7";

/// A condition that a policy puts on the owner's requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    TwoApprovals,
    SecondFactor,
    Network,
}

/// The account of the credential, and that of the operator who applies the controls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    FirstAccount,
    FurtherAccount,
    /// The operator of a further account tries the controls on a credential of the first account.
    ForeignOperator,
}

impl Setting {
    /// The principal `name` in the account of the credential.
    pub(super) fn name(self, name: &str) -> String {
        match self {
            Self::FurtherAccount => format!("team.{name}"),
            Self::FirstAccount | Self::ForeignOperator => name.to_owned(),
        }
    }

    fn role_arn(self) -> String {
        let account = if self == Self::FurtherAccount { TEAM } else { ACCOUNT };
        format!("arn:aws:iam::{account}:role/{ROLE}")
    }
}

pub(super) struct Trial {
    pub(super) kind: CredentialKind,
    pub(super) setting: Setting,
    pub(super) service: Service,
    /// The owner's certificate from the root, with which the owner makes other credentials.
    pub(super) owner: Signer,
    /// The last [`CredentialKind::CertificateWithoutRights`]. The controls aim at it and at its name.
    pub(super) without_rights: Option<Arc<Identity>>,
    /// The store before the credential.
    pub(super) earlier: MemoryStore,
    /// The store at the start of each cell.
    start: MemoryStore,
    key: String,
    totp_secret: Vec<u8>,
    /// For [`CredentialKind::LinkedDomain`].
    message: Option<(LinkPeer, SyncKeyRequest)>,
}

/// A request, with the proof that a listener gets.
pub(super) struct Presented {
    proof: Proof,
    pub(super) request: Request,
}

enum Proof {
    Certificate(Arc<Identity>),
    AccessKey(AccessKeyId),
    WebIdentity(String),
    Session(String),
    /// The request has the identity that the other domain has proved.
    Link,
}

impl Trial {
    pub(super) fn new(kind: CredentialKind, setting: Setting) -> Self {
        let (mut service, message) = match kind {
            CredentialKind::LinkedDomain => with_message_from_link(),
            _ => (Service::new(), None),
        };
        add_staffed_account(&mut service, "team", TEAM);
        let key =
            created(service.call(&setting.name("ada"), v1::CreateKeyRequest::default())).key_id;
        let policies = pairs(&[("all", ALLOW_ALL)]);
        let role = v1::RoleInfo { name: ROLE.to_owned(), policies, ..Default::default() };
        for account in [Setting::FirstAccount, Setting::FurtherAccount] {
            let v1::RoleInfo { name, description, policies, .. } = role.clone();
            service
                .must(&account.name("olga"), v1::CreateRoleRequest { name, description, policies });
            let owner = new_principal(&account.name(OWNER), &[ROLE, "key-administrator"]);
            service.must(&account.name("olga"), owner);
        }
        service.put_issuer("k8s", &[1]);
        service.add_trust(ROLE, trust(SUBJECT));
        let request = signed_trust(&mut service, TEAM, &role, SUBJECT);
        service.must("team.olga", request);
        service.enable_new_ca();
        service.choose_enrolment("two-person").reply.unwrap();
        let mut settings = Settings::default().info().clone();
        settings.approvers = strings(&[OWNER, "ada", "aud"]);
        settings.approval_threshold = 1;
        service.must("olga", v1::PutAccessSettingsRequest { settings: Some(settings) });

        let owner = Signer::new(&setting.name(OWNER));
        let enrolled: v1::EnrollMfaResponse = service
            .call_with(&owner.certificate, v1::EnrollMfaRequest { nonce: vec![1; 16] })
            .response();
        let totp_secret = decode_totp_secret(&enrolled.secret);
        let start = service.store.clone();
        let earlier = match kind {
            CredentialKind::LinkedDomain => World::unlinked()[IE].store.clone(),
            _ => start.clone(),
        };
        Self {
            kind,
            setting,
            service,
            owner,
            without_rights: None,
            earlier,
            start,
            key,
            totp_secret,
            message,
        }
    }

    /// Forgets the credential and the control of the last cell.
    pub(super) fn reset(&mut self) {
        self.service.store = self.start.clone();
        self.service.now_ms += 1_000;
    }

    /// Creates a credential with requests that meet `condition`.
    pub(super) fn create(&mut self, condition: Option<Condition>) -> Presented {
        let use_key = encrypt(&self.key, b"x");
        let setting = self.setting;
        match self.kind {
            CredentialKind::RootCertificate => Presented::of(&self.owner.certificate, use_key),
            CredentialKind::IssuedCertificate => {
                let renewed: v1::RenewCertificateResponse =
                    self.send_as_owner(renewal(), condition).response();
                Presented::of(&identity(&renewed.chain_pem), use_key)
            }
            CredentialKind::CertificateWithoutRights => {
                let name = setting.name("scraper");
                let certificate = issue(&mut self.service, client_order(&name));
                self.service.must(&setting.name("olga"), new_principal(&name, &[ROLE]));
                Presented::of(self.without_rights.insert(certificate), use_key)
            }
            CredentialKind::AccessKey => Presented {
                proof: self.create_access_key(false, condition),
                request: use_key.try_into().unwrap(),
            },
            CredentialKind::XksAccessKey => Presented {
                proof: self.create_access_key(true, condition),
                request: Request::xks_encrypt(&self.key, XksCaller::default(), vec![], vec![7])
                    .unwrap(),
            },
            CredentialKind::WebIdentityToken => {
                let token = token(1, json!({ "sub": SUBJECT }));
                let (_, request) = self.service.assume_request(&setting.role_arn(), &token);
                Presented { proof: Proof::WebIdentity(token), request }
            }
            CredentialKind::Session => Presented {
                proof: Proof::Session(self.service.log_in(&setting.role_arn(), SUBJECT)),
                request: use_key.try_into().unwrap(),
            },
            CredentialKind::EnrolmentToken => {
                let token: v1::CreateEnrolmentTokenResponse =
                    self.send_as_owner(token_request(&setting.name("shop")), condition).response();
                Presented::of(&identity(&token.chain_pem), enrolment())
            }
            CredentialKind::ReplacementToken => {
                let token: v1::CreateEnrolmentTokenResponse = self
                    .send_as_owner(replacement_request(&setting.name("uma")), condition)
                    .response();
                Presented::of(&identity(&token.chain_pem), enrolment())
            }
            CredentialKind::Approval => {
                let role = "auditor".to_owned();
                let reason = "an emergency".to_owned();
                let request = v1::RequestRoleRequest { role, duration_seconds: 60, reason };
                let presented = Presented::of(&client("uma"), request);
                self.approve_as_owner(&presented, condition);
                presented
            }
            CredentialKind::SecondPerson => {
                let presented = Presented::of(
                    &client(&setting.name("olga")),
                    token_request(&setting.name("shop")),
                );
                let id = self.approve_as_owner(&presented, condition);
                self.service.sign_approval(&Signer::new("aud"), &id);
                presented
            }
            CredentialKind::ShareSignatures => {
                Presented::of(&client("olga"), self.service.issuer_request("k8s", &[1, 2]))
            }
            CredentialKind::LinkedDomain => {
                let (peer, message) = self.message.clone().unwrap();
                Presented {
                    proof: Proof::Link,
                    request: Request::receive_key(peer, message).unwrap(),
                }
            }
        }
    }

    /// Acts like a listener. `None` if the proof leads to nobody.
    pub(super) fn authenticate(&mut self, presented: &Presented) -> Option<Caller> {
        let service = &mut self.service;
        let node = Caller::node("node-1");
        let caller = match &presented.proof {
            Proof::Certificate(certificate) => return Some(service.holder(certificate)),
            Proof::AccessKey(id) => {
                let store = service.store.clone();
                let (owner, _) = find_access_key(&mut service.ctx(&store, &node), *id).unwrap()?;
                Caller { access_key_id: Some(*id), ..service.caller(&owner) }
            }
            Proof::WebIdentity(token) => {
                let subject = service.verify_token(token).ok()?.principal();
                service.caller(&subject)
            }
            Proof::Session(token) => service.session_caller(token)?,
            Proof::Link => node,
        };
        Some(Caller { certificate_serial: String::new(), ..caller })
    }

    /// Acts like a node before a call without a transaction, such as one for the status.
    pub(super) fn admit_to_status(&mut self, certificate: &Identity) -> Result<(), String> {
        let store = self.service.store.clone();
        let node = Caller::node("node-1");
        let status = certificate_status(&store, certificate).unwrap();
        let of_name = find_principal_refusal(&mut self.service.ctx(&store, &node), certificate);
        let refusal = status.require_good(certificate).err().or(of_name.unwrap());
        refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))
    }

    /// Sends a request, and does what the caller can do to meet `condition`.
    pub(super) fn send(
        &mut self,
        caller: &Caller,
        request: &Request,
        condition: Option<Condition>,
    ) -> CallResult {
        let mut caller = caller.clone();
        match condition {
            Some(Condition::Network) => caller.source_address = format!("{OFFICE}:4711"),
            Some(Condition::SecondFactor) => self.prove_second_factor(&caller),
            Some(Condition::TwoApprovals) | None => {}
        }
        let is_token = request.action() == Action::CreateEnrolmentToken;
        let approvers: &[&str] = match condition {
            Some(Condition::TwoApprovals) => &["ada", "aud"],
            _ if is_token && caller.principal == self.owner.certificate.name() => &["ada"],
            _ => &[],
        };
        let first = self.send_once(&caller, request);
        let is_open =
            first.reply.as_ref().is_err_and(|it| it.message().contains("approval approve"));
        if !is_open || approvers.is_empty() {
            return first;
        }
        let id = approval_id(first);
        for approver in approvers {
            self.service.sign_approval(&Signer::new(approver), &id);
        }
        // In the first account, the approver ada is the second person too.
        if is_token && self.setting == Setting::FurtherAccount {
            self.service.sign_approval(&Signer::new("team.ada"), &id);
        }
        self.send_once(&caller, request)
    }

    /// Sends the request of a control. Only a foreign operator may fail.
    pub(super) fn administer(&mut self, request: impl TryInto<Request, Error = Refusal>) {
        let request = request.try_into().unwrap();
        let operator = match self.setting {
            Setting::ForeignOperator => "team.olga".to_owned(),
            _ if request.action().scope() == Scope::Domain => "olga".to_owned(),
            setting => setting.name("olga"),
        };
        let caller = self.service.caller(&operator);
        let reply = self.service.call_as(&caller, &request).reply;
        assert!(reply.is_ok() || self.setting == Setting::ForeignOperator, "{reply:?}");
    }

    fn send_once(&mut self, caller: &Caller, request: &Request) -> CallResult {
        let request_id = self.service.caller(OWNER).request_id;
        self.service.call_as(&Caller { request_id, ..caller.clone() }, request)
    }

    fn send_as_owner(
        &mut self,
        request: impl TryInto<Request, Error = Refusal>,
        condition: Option<Condition>,
    ) -> CallResult {
        let caller = self.service.holder(&self.owner.certificate);
        self.send(&caller, &request.try_into().unwrap(), condition)
    }

    /// Proves a code with the caller's credential if possible, and with the owner's first certificate.
    fn prove_second_factor(&mut self, caller: &Caller) {
        let owner = self.service.holder(&self.owner.certificate);
        for caller in [caller, &owner] {
            self.service.now_ms += totp::STEP_MS;
            let code = totp::code(&self.totp_secret, self.service.now_ms / totp::STEP_MS);
            let request = v1::VerifyMfaRequest { code: format!("{code:06}") };
            if self.send_once(caller, &request.try_into().unwrap()).reply.is_ok() {
                return;
            }
        }
        panic!("the owner cannot prove the second factor");
    }

    fn create_access_key(&mut self, for_xks: bool, condition: Option<Condition>) -> Proof {
        let request = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks };
        let key: v1::CreateAccessKeyResponse = self.send_as_owner(request, condition).response();
        Proof::AccessKey(AccessKeyId::parse(&key.access_key_id).unwrap())
    }

    /// Opens the approval request of a colleague, approves it, and returns its id.
    fn approve_as_owner(&mut self, presented: &Presented, condition: Option<Condition>) -> String {
        let colleague = self.authenticate(presented).unwrap();
        let id = approval_id(self.send_once(&colleague, &presented.request));
        let open = self.service.show_approval("aud", &id).unwrap();
        self.send_as_owner(self.owner.sign(&open), condition).reply.unwrap();
        id
    }
}

impl Presented {
    fn of(certificate: &Arc<Identity>, request: impl TryInto<Request, Error = Refusal>) -> Self {
        let proof = Proof::Certificate(Arc::clone(certificate));
        Self { proof, request: request.try_into().unwrap() }
    }
}

/// The domain `ie`, and the message with which `eu` tells it of a rotation.
fn with_message_from_link() -> (Service, Option<(LinkPeer, SyncKeyRequest)>) {
    let (mut world, key) = World::with_key(&[IE]);
    world.must(EU, rotate(&key));
    let message = world.start(EU, IE).remove(0).request;
    let World([eu, ie, _]) = world;
    (ie.service, Some((eu.peer, message)))
}
