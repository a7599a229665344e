//! CreateAccount: creates a further account with its first operators.

use std::collections::BTreeMap;

use conclave_policy::AccountId;
use conclave_proto::record;

use super::common::{describe_account, describe_operators, put_operator, require_room_for_quota};
use crate::model::account::{ACCOUNTS_MAX, OPERATORS_MAX};
use crate::model::principal::PrincipalName;
use crate::model::refusal::account::AccountRefusal;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::operations::certificates::FirstOperators;
use crate::operations::prelude::*;
use crate::operations::unused_certificate::UnusedCertificate;
use crate::params::AccountName;

/// With two people, an account can enrol its clients under the rule `two-person`.
const OPERATORS_MIN: usize = 2;
/// The default quota of a domain has room for the largest number of such accounts.
const KEYS_MAX_DEFAULT: u32 = 1_000;
/// The smallest id that the domain chooses. YAML and spreadsheets lose a leading zero.
const CHOSEN_ID_MIN: u64 = 100_000_000_000;

#[derive(Debug)]
pub(crate) struct CreateAccount {
    name: AccountName,
    id: Option<AccountId>,
    operators: Vec<PrincipalName>,
    tokens: Option<FirstOperators>,
    /// By the name of the operator.
    certificates: BTreeMap<String, UnusedCertificate>,
    keys_max: u32,
}

impl CreateAccount {
    pub(crate) fn parse(request: v1::CreateAccountRequest) -> Result<Self, Refusal> {
        let name = AccountName::parse(&request.name)?;
        let malformed = || AccountRefusal::Id { given: truncated(&request.id) };
        let id = match request.id.as_str() {
            "" => None,
            digits => Some(AccountId::parse(digits).ok_or_else(malformed)?),
        };
        let mut names = request.operators.clone();
        let given = names.len();
        names.sort();
        names.dedup();
        if names.len() != given || !(OPERATORS_MIN..=OPERATORS_MAX).contains(&given) {
            return Err(AccountRefusal::Operators { min: OPERATORS_MIN, max: OPERATORS_MAX }.into());
        }
        let operators: Vec<_> =
            names.iter().map(|it| name.parse_principal(it)).collect::<Result<_, _>>()?;
        check_len(
            "operatorCertificatesPem",
            request.operator_certificates_pem.len(),
            0,
            given,
            "",
        )?;
        let mut certificates = BTreeMap::new();
        for pem in &request.operator_certificates_pem {
            let certificate = UnusedCertificate::parse(pem, &operators)?;
            certificates.insert(certificate.name().to_owned(), certificate);
        }
        let tokens = FirstOperators::parse(request.operators, request.operator_keys_sha256)?;
        Ok(Self {
            name,
            id,
            operators,
            tokens,
            certificates,
            keys_max: request.keys_max.unwrap_or(KEYS_MAX_DEFAULT),
        })
    }

    fn check(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        txn.require(Feature::Accounts)?;
        let name = self.name.as_str().to_owned();
        let accounts = txn.reads.accounts()?;
        if accounts.id_of(&name).is_some() {
            return Err(AccountRefusal::NameTaken { name }.into());
        }
        if let Some(id) = self.id
            && txn.knows_account(id)?
        {
            return Err(AccountRefusal::IdTaken { id: id.to_string() }.into());
        }
        if accounts.entries().len() >= ACCOUNTS_MAX {
            return Err(AccountRefusal::AccountLimit { max: ACCOUNTS_MAX }.into());
        }
        if let Some(principal) = self.find_name_with_prefix(txn)? {
            return Err(AccountRefusal::PrefixInUse { name, principal }.into());
        }
        if self.tokens.is_some() {
            FirstOperators::check(txn)?;
        }
        require_room_for_quota(txn, 0, self.keys_max)
    }

    /// The settings can name an approver without a principal. The account's operators could give
    /// that name to one of their own.
    fn find_name_with_prefix(
        &self,
        txn: &mut TxnBuilder<'_>,
    ) -> Result<Option<String>, DecideError> {
        let settings = txn.reads.settings()?;
        match settings.info().approvers.iter().find(|name| self.name.is_prefix_of(name)) {
            Some(approver) => Ok(Some(approver.clone())),
            None => txn.reads.find_name_of_first_account(|name| self.name.is_prefix_of(name)),
        }
    }
}

impl Operation for CreateAccount {
    fn action(&self) -> Action {
        Action::CreateAccount
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_account(audit, &self.name);
        describe_operators(audit, &self.operators);
        if let Some(tokens) = &self.tokens {
            tokens.describe(audit);
        }
        let serials = Vec::from_iter(self.certificates.values().map(UnusedCertificate::serial));
        audit.put_non_empty("UnusedSerials", &serials.join(","));
        audit.put("KeysMax", &self.keys_max.to_string());
        if let Some(id) = self.id {
            audit.put("RequestedId", id.as_str());
        }
    }

    fn is_never_for_one_person(&self, txn: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(txn.reads.requires_marks()?)
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        self.check(txn)
    }
}

impl WriteOperation for CreateAccount {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        self.check(txn)?;
        let id = match self.id {
            Some(id) => id,
            None => choose_id(txn)?,
        };
        txn.put_account(&record::Account {
            id: id.to_string(),
            name: self.name.as_str().to_owned(),
            keys_max: self.keys_max,
            created_ms: txn.now_ms,
            removed: false,
            ..Default::default()
        })?;
        for operator in &self.operators {
            put_operator(txn, Account::Further(id), operator)?;
        }
        for certificate in self.certificates.values() {
            certificate.record(txn, Account::Further(id))?;
        }
        if let Some(tokens) = &self.tokens {
            tokens.put_tokens(txn)?;
        }
        txn.add_affected_account(Account::Further(id));
        Ok(WriteOutcome { item_id: id.as_str().into(), ..WriteOutcome::empty(txn.now_ms) })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let account = v1::AccountInfo {
            id: String::from_utf8_lossy(&outcome.item_id).into_owned(),
            name: self.name.as_str().to_owned(),
            keys_max: self.keys_max,
            keys: 0,
            principals: self.operators.len() as u32,
            created_ms: outcome.now_ms,
            ..Default::default()
        };
        Response::CreateAccount(v1::CreateAccountResponse { account: Some(account) })
    }
}

/// Unlike a counter, a random id does not repeat after a restore.
fn choose_id(txn: &mut TxnBuilder<'_>) -> Result<AccountId, DecideError> {
    loop {
        let mut random = [0; 8];
        txn.entropy.fill(&mut random);
        let number = CHOSEN_ID_MIN + u64::from_be_bytes(random) % (9 * CHOSEN_ID_MIN);
        let id = AccountId::from_number(number).expect("the number has 12 digits");
        if !txn.knows_account(id)? {
            return Ok(id);
        }
    }
}
