//! Random requests of one account, aimed at the names and objects of both accounts.

use conclave_crypto::{Entropy, SeededEntropy};
use conclave_kms::{Refusal, Request, Response};

use super::*;
use crate::account_admin::plan_of;
use crate::authorization::identity::{distrust, trust};
use crate::common::{create_alias, decrypt, encrypt, pairs, tags, update_alias};
use crate::stored_keys::fixtures as stored_keys;

/// Where an account may name the other account.
#[derive(Debug, Clone, Copy)]
pub(super) struct Naming {
    pub(super) in_keys: bool,
    pub(super) in_roles: bool,
}

/// What the responses to either account have revealed. Both accounts know all of it.
#[derive(Default)]
pub(super) struct RevealedIds {
    key_arns: Vec<String>,
    ciphertexts: Vec<Vec<u8>>,
    /// Ids and tokens.
    grants: Vec<[String; 2]>,
    access_keys: Vec<String>,
    stored_keys: Vec<String>,
    markers: Vec<String>,
    approvals: Vec<v1::ApprovalRequestInfo>,
}

pub(super) struct Mover<'a> {
    pub(super) own: Team,
    pub(super) other: Team,
    pub(super) naming: Naming,
    pub(super) known: &'a RevealedIds,
    pub(super) random: &'a mut SeededEntropy,
}

impl RevealedIds {
    pub(super) fn learn(&mut self, response: &Response) {
        let marker = match response {
            Response::CreateKey(it) => {
                return self.key_arns.extend(it.key_metadata.iter().map(|key| key.arn.clone()));
            }
            Response::Encrypt(it) => return self.ciphertexts.push(it.ciphertext_blob.clone()),
            Response::CreateGrant(it) => {
                return self.grants.push([it.grant_id.clone(), it.grant_token.clone()]);
            }
            Response::CreateAccessKey(it) => {
                return self.access_keys.push(it.access_key_id.clone());
            }
            Response::CreateStoredKey(it) => {
                return self.stored_keys.push(it.stored_key_id.clone());
            }
            Response::ListKeys(it) => &it.next_marker,
            Response::ListApprovals(it) => return self.approvals.extend(it.requests.clone()),
            Response::SearchKeys(it) => &it.next_marker,
            Response::ListAliases(it) => &it.next_marker,
            Response::ListGrants(it) => &it.next_marker,
            Response::ListRetirableGrants(it) => &it.next_marker,
            Response::ListRoles(it) => &it.next_marker,
            Response::ListPrincipals(it) => &it.next_marker,
            _ => return,
        };
        self.markers.extend(marker.clone());
    }
}

pub(super) fn below(random: &mut SeededEntropy, bound: usize) -> usize {
    let mut bytes = [0; 2];
    random.fill(&mut bytes);
    usize::from(u16::from_be_bytes(bytes)) % bound
}

impl Mover<'_> {
    /// Usually a principal whose role allows the request.
    pub(super) fn caller_for(&mut self, request: &Request) -> String {
        let roles = request.action().roles();
        let staff = [("olga", "operator")].into_iter().chain(STAFF);
        let mut allowed = staff.filter(|(_, role)| roles.iter().any(|it| it.name() == *role));
        let name = match self.below(5) {
            0 => self.pick(&["olga", "ada", "ivy", "uma", "aud", "u0", "u1", "nobody"]),
            _ if request.action().name().contains("Approval") => "otto",
            1 | 2 => "max",
            _ => allowed.next().map_or("max", |(name, _)| name),
        };
        self.own.name(name)
    }

    pub(super) fn request(&mut self) -> Result<Request, Refusal> {
        match self.below(15) {
            0..3 => self.about_keys(),
            11..13 => self.about_trusts(),
            13.. => self.about_key_stores(),
            3..5 => self.about_data(),
            5..7 => self.about_names_and_grants(),
            7..9 => self.about_people(),
            9 => self.about_stored_keys(),
            _ => self.listing(),
        }
    }

    fn about_keys(&mut self) -> Result<Request, Refusal> {
        let key_id = self.key();
        match self.below(18) {
            0..5 => v1::CreateKeyRequest {
                alias: self.pick(&["", "alias/a", "alias/b"]).to_owned(),
                policy: if self.below(4) == 0 { String::new() } else { self.key_policy() },
                ..Default::default()
            }
            .try_into(),
            5 => v1::DescribeKeyRequest { key_id: self.key_or_alias(), ..Default::default() }
                .try_into(),
            6 => v1::DisableKeyRequest { key_id }.try_into(),
            7 => v1::EnableKeyRequest { key_id }.try_into(),
            8 => v1::RotateKeyOnDemandRequest { key_id }.try_into(),
            9 => v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days: Some(7) }
                .try_into(),
            10 => v1::CancelKeyDeletionRequest { key_id }.try_into(),
            11 => v1::GetKeyTombstoneRequest { key_id }.try_into(),
            12 => v1::GetKeyLastUsageRequest { key_id }.try_into(),
            13 => v1::GetKeyRotationStatusRequest { key_id }.try_into(),
            14 => v1::GetKeyPolicyRequest { key_id, ..Default::default() }.try_into(),
            15 => {
                v1::TagResourceRequest { key_id, tags: tags(&[("team", self.own.id)]) }.try_into()
            }
            16 => v1::ListResourceTagsRequest { key_id, ..Default::default() }.try_into(),
            _ => {
                v1::PutKeyPolicyRequest { key_id, policy: self.key_policy(), ..Default::default() }
                    .try_into()
            }
        }
    }

    fn about_data(&mut self) -> Result<Request, Refusal> {
        let ciphertext_blob = self.pick_known(&self.known.ciphertexts).unwrap_or_else(|| vec![1]);
        let key_id = self.key_or_alias();
        let grant = self.pick_known(&self.known.grants).filter(|_| self.below(4) == 0);
        let grant_tokens = Vec::from_iter(grant.map(|[_, token]| token));
        match self.below(7) {
            0..3 => v1::EncryptRequest { grant_tokens, ..encrypt(&key_id, b"x") }.try_into(),
            3 => v1::DecryptRequest { grant_tokens, ..decrypt(&ciphertext_blob) }.try_into(),
            4 => v1::DecryptRequest { key_id, ..decrypt(&ciphertext_blob) }.try_into(),
            5 => v1::GenerateDataKeyRequest {
                key_id,
                number_of_bytes: Some(16),
                dry_run: self.below(3) == 0,
                ..Default::default()
            }
            .try_into(),
            _ => v1::ReEncryptRequest {
                ciphertext_blob,
                destination_key_id: key_id,
                ..Default::default()
            }
            .try_into(),
        }
    }

    fn about_stored_keys(&mut self) -> Result<Request, Refusal> {
        let parent = self.key_or_alias();
        let id = self.pick_known(&self.known.stored_keys).unwrap_or_default();
        let name = self.pick(&["", "a", "b"]);
        match self.below(8) {
            0..3 => stored_keys::create(&parent, name).try_into(),
            3 => stored_keys::get(&parent, &id).try_into(),
            4 => stored_keys::locate(&parent, name).try_into(),
            5 => stored_keys::rename(&parent, &id, "", name).try_into(),
            6 => stored_keys::undelete(&parent, &id, None).try_into(),
            _ => stored_keys::destroy(&parent, &id).try_into(),
        }
    }

    fn about_names_and_grants(&mut self) -> Result<Request, Refusal> {
        let key_id = self.key();
        let alias = self.pick(&["alias/a", "alias/b", "alias/c"]);
        let [grant_id, grant_token] = self.pick_known(&self.known.grants).unwrap_or_default();
        match self.below(11) {
            0 | 1 => create_alias(alias, &key_id).try_into(),
            2 => update_alias(alias, &key_id).try_into(),
            3 => v1::DeleteAliasRequest { alias_name: alias.to_owned() }.try_into(),
            4..8 => v1::CreateGrantRequest {
                key_id,
                grantee_principal: self.named_in_key(),
                retiring_principal: self.named_in_key(),
                operations: ["Encrypt", "Decrypt", "DescribeKey"].map(str::to_owned).into(),
                name: self.pick(&["", "g"]).to_owned(),
                ..Default::default()
            }
            .try_into(),
            8 => v1::RetireGrantRequest { grant_token, ..Default::default() }.try_into(),
            9 => v1::RetireGrantRequest { key_id, grant_id, ..Default::default() }.try_into(),
            _ => v1::RevokeGrantRequest { key_id, grant_id, ..Default::default() }.try_into(),
        }
    }

    fn about_people(&mut self) -> Result<Request, Refusal> {
        let name = self.either().name(self.pick(&["u0", "u1", "u2"]));
        let role = self.pick(&["r0", "r1"]).to_owned();
        let held = self.pick(&["r0", "r1", "all", "key-user", "operator"]);
        match self.below(18) {
            16 => v1::SuspendPrincipalRequest { name, ..Default::default() }.try_into(),
            17 => v1::ResumePrincipalRequest { name }.try_into(),
            0..3 => create_principal(name, held).try_into(),
            3 => v1::SetPrincipalRolesRequest { name, roles: vec![held.to_owned()] }.try_into(),
            4 => v1::SetPrincipalTagsRequest { name, tags: pairs(&[("a", "b")]) }.try_into(),
            5 => v1::DeletePrincipalRequest { name }.try_into(),
            6 | 7 => create_role(&role, &self.role_statements()).try_into(),
            8 | 9 => v1::UpdateRoleRequest {
                name: self.pick(&["r0", "all"]).to_owned(),
                attach: pairs(&[("more", &policy(&self.role_statements()))]),
                ..Default::default()
            }
            .try_into(),
            10 => v1::DeleteRoleRequest { name: role }.try_into(),
            11 => v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false }.try_into(),
            12 => {
                let access_key_id = self.pick_known(&self.known.access_keys).unwrap_or_default();
                v1::DeleteAccessKeyRequest { access_key_id }.try_into()
            }
            13 => v1::ResetMfaRequest { name }.try_into(),
            14 => v1::EndRoleRequest { principal: name, role }.try_into(),
            _ => v1::EnrollMfaRequest { nonce: vec![1; 16] }.try_into(),
        }
    }

    fn about_trusts(&mut self) -> Result<Request, Refusal> {
        let role = self.pick(&["all", "key-user", "r0"]);
        let subject = self.pick(&["pod:a", "pod:*"]);
        let id = self.pick_known(&self.known.approvals).unwrap_or_default().id;
        match self.below(9) {
            0..4 => v1::AddTrustRequest {
                role: role.into(),
                trust: Some(trust(subject)),
                approvals: Vec::new(),
            }
            .try_into(),
            4 => plan_of("r1", subject).try_into(),
            5 => v1::RemoveTrustRequest { role: role.into(), ..distrust(subject) }.try_into(),
            6 => v1::ListApprovalsRequest::default().try_into(),
            7 => v1::ListApprovalsRequest { id, with_name_uses: true, ..Default::default() }
                .try_into(),
            _ => v1::DeleteApprovalRequest { id }.try_into(),
        }
    }

    fn listing(&mut self) -> Result<Request, Refusal> {
        let limit = self.pick(&[Some(1), Some(2), None]);
        let marker = self.pick_known(&self.known.markers).filter(|_| self.below(3) == 0);
        let marker = marker.unwrap_or_default();
        match self.below(10) {
            0 => v1::ListKeysRequest { limit, marker, ..Default::default() }.try_into(),
            1 => v1::ListAliasesRequest { limit, marker, ..Default::default() }.try_into(),
            2 => v1::ListAliasesRequest { key_id: self.key(), ..Default::default() }.try_into(),
            3 => v1::ListGrantsRequest { key_id: self.key(), limit, marker, ..Default::default() }
                .try_into(),
            4 => {
                let retiring_principal = self.either().iam_arn(self.pick(&["root", "role/all"]));
                v1::ListRetirableGrantsRequest {
                    retiring_principal,
                    limit,
                    marker,
                    ..Default::default()
                }
                .try_into()
            }
            5 => v1::ListRolesRequest { limit, marker }.try_into(),
            6 => {
                let limits_of = match self.below(3) {
                    0 => self.either().name("u0"),
                    1 => "role/r0".to_owned(),
                    _ => String::new(),
                };
                v1::ListPrincipalsRequest { limit, marker, limits_of }.try_into()
            }
            7 => v1::ListCertificatesRequest { limit, ..Default::default() }.try_into(),
            8 => {
                let named = self.pick_known(&self.known.key_arns).filter(|_| self.below(2) == 0);
                let key_ids = named.iter().map(|arn| arn.rsplit('/').next().unwrap().to_owned());
                let key_ids = key_ids.collect();
                v1::SearchKeysRequest { limit, marker, key_ids, ..Default::default() }.try_into()
            }
            _ => v1::GetCallerIdentityRequest {}.try_into(),
        }
    }

    /// A key of either account, by its id, its ARN, or an ARN with either account.
    fn key(&mut self) -> String {
        let Some(arn) = self.pick_known(&self.known.key_arns) else {
            return "01234567-89ab-4def-8123-456789abcdef".to_owned();
        };
        let id = arn.rsplit('/').next().unwrap();
        match self.below(5) {
            0 => id.to_owned(),
            1 => self.either().kms_arn(&format!("key/{id}")),
            _ => arn,
        }
    }

    fn key_or_alias(&mut self) -> String {
        let alias = self.pick(&["alias/a", "alias/b"]);
        match self.below(5) {
            0 => alias.to_owned(),
            1 => self.either().kms_arn(alias),
            _ => self.key(),
        }
    }

    /// A principal for a key policy or a grant.
    fn named_in_key(&mut self) -> String {
        let team = if self.naming.in_keys { self.either() } else { self.own };
        match self.below(4) {
            0 => team.iam_arn("root"),
            1 => team.iam_arn(self.pick(&["role/all", "role/r0", "role/key-user"])),
            _ => team.iam_arn(&format!("user/{}", team.name(self.pick(&["max", "uma", "u0"])))),
        }
    }

    pub(super) fn key_policy(&mut self) -> String {
        let further = match self.below(5) {
            0 => allow_principal("*"),
            1 => json!({
                "Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Resource": "*",
            }),
            _ => allow_principal(&self.named_in_key()),
        };
        policy(&[allow_principal(&self.own.iam_arn("root")), further])
    }

    fn role_statements(&mut self) -> Vec<Value> {
        let named = if self.naming.in_roles { self.other } else { self.own };
        vec![match self.below(6) {
            0 => allow_resource("arn:aws:kms:*:*:key/*"),
            1 => allow_resource("arn:aws:kms:eu:????????????:*"),
            2 => json!({ "Effect": "Allow", "Action": "*", "NotResource": self.own.kms_arn("x") }),
            _ => allow_resource(&named.kms_arn("*")),
        }]
    }

    pub(super) fn either(&mut self) -> Team {
        self.pick(&[self.own, self.own, self.other])
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        below(self.random, bound)
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn pick_known<T: Clone>(&mut self, known: &[T]) -> Option<T> {
        known.get(self.below(known.len().max(1))).cloned()
    }
}
