//! PutIssuer, RemoveIssuer and ListIssuers.

use conclave_audit::parameters::TRUST_RULE;
use conclave_crypto::Key;
use conclave_policy::AccountId;
use conclave_proto::seal::SignedApproval;

use super::common::{
    describe_issuer, find_issuer, limit_approvals, put_issuer, random_id, use_approvals,
};
use super::following::{describe_source, start_following};
use crate::engine::reads::identity::ISSUERS_MAX;
use crate::model::identity::issuer::{Issuer, IssuerKey, IssuerTerms};
use crate::model::identity::key_set::{Jwk, KeySet};
use crate::model::identity::key_source::KeySource;
use crate::model::identity::text::check_issuer_name;
use crate::model::identity::trust_terms::{TrustRule, TrustTerms};
use crate::model::identity::widening::IdentityChange;
use crate::model::refusal::account::AccountRefusal;
use crate::model::refusal::identity::IdentityRefusal;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct PutIssuer {
    terms: IssuerTerms,
    /// Empty with a source.
    keys: Vec<Jwk>,
    source: Option<KeySource>,
    /// `None` keeps the present terms.
    trust_terms: Option<TrustTerms>,
    approvals: Vec<SignedApproval>,
}

impl PutIssuer {
    pub(crate) fn parse(request: v1::PutIssuerRequest) -> Result<Self, Refusal> {
        let terms = IssuerTerms::parse(request.name, request.url, request.audience)?;
        let approvals = limit_approvals(request.approvals)?;
        let trust_terms = request.trust_terms.map(TrustTerms::parse).transpose()?;
        if let Some(source) = &request.key_source {
            if !request.jwks.is_empty() {
                return Err(IdentityRefusal::KeysAndSource.into());
            }
            let source = Some(KeySource::parse(source)?);
            return Ok(Self { terms, keys: Vec::new(), source, trust_terms, approvals });
        }
        let KeySet { keys, skipped } = KeySet::parse(&request.jwks)?;
        if let Some(problem) = skipped.first() {
            return Err(IdentityRefusal::KeySet(format!("{problem}; leave the key out")).into());
        }
        Ok(Self { terms, keys, source: None, trust_terms, approvals })
    }

    /// The present registration, or a new registration without keys.
    fn registration(&self, txn: &mut TxnBuilder<'_>) -> Result<Issuer, Abort> {
        let name = self.terms.name.clone();
        let changed_ms = match txn.reads.issuer(&name)? {
            Some(old) if !old.is_registered() => old.changed_ms,
            Some(old) if old.terms == self.terms => return Ok(old.duplicate()),
            Some(_) => return Err(IdentityRefusal::IssuerExists { name }.into()),
            None if txn.reads.has_room_for_issuer() => 0,
            None => return Err(IdentityRefusal::IssuerLimit { max: ISSUERS_MAX }.into()),
        };
        Ok(Issuer {
            terms: self.terms.clone(),
            keys: Vec::new(),
            registration: random_id(txn),
            changed_ms,
            session_key: Key::generate(txn.entropy),
            theft_ms: txn.reads.theft_ms()?,
            following: None,
            trust_terms: TrustTerms::default(),
        })
    }

    /// A token counts only for the first issuer that fits, so the trusts of a twin would never match.
    /// A followed issuer could become a twin with any fetch.
    fn refuse_twin(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        let thumbprints = self.thumbprints();
        for other in txn.reads.unguarded_issuers()? {
            let IssuerTerms { name, url, audience } = other.terms.clone();
            if name == self.terms.name || url != self.terms.url || audience != self.terms.audience {
                continue;
            }
            if self.source.is_some() || other.following.is_some() {
                txn.reads.guard(txn.reads.issuer_record_id(&name));
                return Err(IdentityRefusal::SharedAudience { name }.into());
            }
            if other.keys.iter().any(|key| thumbprints.contains(&key.jwk.thumbprint())) {
                txn.reads.guard(txn.reads.issuer_record_id(&name));
                return Err(IdentityRefusal::TwinIssuer { name }.into());
            }
        }
        Ok(())
    }

    fn thumbprints(&self) -> Vec<String> {
        self.keys.iter().map(Jwk::thumbprint).collect()
    }
}

impl Operation for PutIssuer {
    fn action(&self) -> Action {
        Action::PutIssuer
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_issuer(audit, &self.terms.name);
        audit.put("Url", &self.terms.url);
        audit.put("Audience", &self.terms.audience);
        if let Some(terms) = self.trust_terms.as_ref().map(TrustTerms::to_message) {
            audit.put(TRUST_RULE, &terms.rule);
            audit.put_non_empty("TrustAccounts", &terms.accounts.join(","));
            audit.put_non_empty("SubjectPrefix", &terms.subject_prefix);
        }
        match &self.source {
            Some(source) => describe_source(audit, source),
            None => audit.put("Thumbprints", &self.thumbprints().join(",")),
        }
    }
}

impl WriteOperation for PutIssuer {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::WorkloadIdentity)?;
        let mut issuer = self.registration(txn)?;
        self.refuse_twin(txn)?;
        if let Some(terms) = &self.trust_terms {
            txn.require(Feature::TrustTerms)?;
            if terms.rule == TrustRule::TwoPerson && !txn.reads.requires_marks()? {
                return Err(MarkRefusal::NotInTerms.into());
            }
            for id in terms.accounts.iter().filter_map(|digits| AccountId::parse(digits)) {
                if !txn.knows_account(id)? {
                    return Err(AccountRefusal::Unknown { name: id.to_string() }.into());
                }
            }
            issuer.trust_terms = terms.clone();
        }
        if let Some(source) = &self.source {
            txn.require(Feature::FollowedIssuers)?;
            let change =
                IdentityChange::FollowIssuer { issuer: self.terms.clone(), source: source.clone() };
            let change = change.with_trust_terms(self.trust_terms.clone());
            use_approvals(txn, &mut issuer.changed_ms, &change, &self.approvals)?;
            start_following(txn, &mut issuer, source);
            put_issuer(txn, &issuer);
            return Ok(WriteOutcome::empty(txn.now_ms));
        }
        let change =
            IdentityChange::PutIssuer { issuer: self.terms.clone(), keys: self.keys.clone() };
        let change = change.with_trust_terms(self.trust_terms.clone());
        use_approvals(txn, &mut issuer.changed_ms, &change, &self.approvals)?;
        issuer.following = None;
        let old_keys = std::mem::take(&mut issuer.keys);
        for jwk in &self.keys {
            let kept = old_keys.iter().find(|key| key.jwk == *jwk);
            let id = kept.map_or_else(|| random_id(txn), |key| key.id);
            issuer.keys.push(IssuerKey { id, jwk: jwk.clone() });
        }
        put_issuer(txn, &issuer);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::PutIssuer(v1::PutIssuerResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct RemoveIssuer {
    name: String,
}

impl RemoveIssuer {
    pub(crate) fn parse(request: v1::RemoveIssuerRequest) -> Result<Self, Refusal> {
        check_issuer_name(&request.name)?;
        Ok(Self { name: request.name })
    }
}

impl Operation for RemoveIssuer {
    fn action(&self) -> Action {
        Action::RemoveIssuer
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_issuer(audit, &self.name);
    }
}

impl WriteOperation for RemoveIssuer {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        // The record stays. Its time stops old approvals, and its session key lets the audit log
        // name the subjects that keep calling.
        let mut issuer = find_issuer(txn, &self.name)?.duplicate();
        issuer.keys.clear();
        issuer.following = None;
        issuer.changed_ms = issuer.changed_ms.max(txn.now_ms);
        put_issuer(txn, &issuer);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RemoveIssuer(v1::RemoveIssuerResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct ListIssuers;

impl ListIssuers {
    pub(crate) fn parse(_: v1::ListIssuersRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for ListIssuers {
    fn action(&self) -> Action {
        Action::ListIssuers
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for ListIssuers {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let accounts = txn.reads.unguarded_accounts()?;
        let mut issuers = Vec::new();
        for issuer in txn.reads.unguarded_issuers()? {
            let terms = match accounts.name_of(txn.account()) {
                None => issuer.trust_terms.clone(),
                name => issuer.trust_terms.for_account(&txn.domain.account, name),
            };
            let trust_terms = (terms.rule != TrustRule::ShareHolders).then(|| terms.to_message());
            issuers.push(v1::IssuerInfo { trust_terms, ..issuer.info() });
        }
        Ok(Response::ListIssuers(v1::ListIssuersResponse { issuers }))
    }
}
