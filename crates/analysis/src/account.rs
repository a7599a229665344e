//! The account on which an answer works, and the accounts that it leaves out.

use conclave_proto::v1::{AccountInfo, GetCallerIdentityResponse, StatusResponse};
use serde::Serialize;
use serde_json::{Value, json};

/// A sentence names so many accounts.
const NAMES_SHOWN_MAX: usize = 10;

/// The caller's account among those of the domain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CallerAccount {
    /// The domain has a single account, which no answer mentions.
    #[default]
    Only,
    /// The account that administers the domain.
    First {
        /// The number of the other accounts.
        further: u32,
        /// Their names. Empty unless the command has listed the accounts.
        names: Vec<String>,
    },
    /// A team's account, which knows nothing about the others.
    Further {
        /// The 12 digits.
        id: String,
        /// The prefix of its principals.
        name: String,
    },
}

/// A further account, as scripts and the console get it.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Account"))]
pub struct AccountJson {
    name: String,
    id: String,
    keys: u32,
    keys_max: u32,
    principals: u32,
    created_ms: u64,
    suspended_ms: u64,
}

impl CallerAccount {
    /// The account of the caller who has asked for `status`.
    pub fn of(status: &StatusResponse) -> Self {
        match (status.caller_account.as_str(), status.further_accounts) {
            ("", 0) => Self::Only,
            ("", further) => Self::First { further, names: Vec::new() },
            (id, _) => {
                Self::Further { id: id.to_owned(), name: status.caller_account_name.clone() }
            }
        }
    }

    /// Unlike the status, the identity is never from a node that lags.
    pub fn of_identity(identity: &GetCallerIdentityResponse) -> Self {
        match (identity.account_name.as_str(), identity.further_accounts) {
            ("", 0) => Self::Only,
            ("", further) => Self::First { further, names: Vec::new() },
            (name, _) => Self::Further { id: identity.account.clone(), name: name.to_owned() },
        }
    }

    /// The id of a further account, as in the audit entries of its callers.
    pub fn further_id(&self) -> Option<&str> {
        match self {
            Self::Further { id, .. } => Some(id),
            Self::Only | Self::First { .. } => None,
        }
    }

    /// Whether the caller is outside the first account.
    pub fn is_further(&self) -> bool {
        self.further_id().is_some()
    }

    /// The start that `principal` needs in this account, if it lacks that start.
    pub fn missing_prefix(&self, principal: &str) -> Option<String> {
        let Self::Further { name, .. } = self else { return None };
        Some(format!("{name}.")).filter(|prefix| !principal.starts_with(prefix))
    }

    /// The account for people. `None` with a single account.
    pub fn label(&self) -> Option<String> {
        match self {
            Self::Only => None,
            Self::First { .. } => Some("the first account".to_owned()),
            Self::Further { id, name } => Some(format!("{name} ({id})")),
        }
    }

    /// The accounts that the caller cannot read, as a phrase. `None` with a single account.
    pub fn others(&self) -> Option<String> {
        match self {
            Self::Only => None,
            Self::First { further: 1, names } if names.is_empty() => {
                Some("1 further account".to_owned())
            }
            Self::First { further, names } if names.is_empty() => {
                Some(format!("{further} further accounts"))
            }
            Self::First { names, .. } => {
                let shown = names[..names.len().min(NAMES_SHOWN_MAX)].join(", ");
                Some(match names.len() {
                    1 => format!("the account {shown}"),
                    ..=NAMES_SHOWN_MAX => format!("the accounts {shown}"),
                    all => format!("the accounts {shown} and {} more", all - NAMES_SHOWN_MAX),
                })
            }
            Self::Further { .. } => Some("the other accounts".to_owned()),
        }
    }

    /// The first line of an answer. Empty with a single account.
    pub fn heading(&self) -> String {
        self.label().map(|label| format!("account: {label}\n")).unwrap_or_default()
    }

    /// Adds the field `account` to an answer, unless the domain has a single account.
    pub fn add_to(&self, answer: &mut Value) {
        answer["account"] = match self {
            Self::Only => return,
            Self::First { further, .. } => json!({ "first": true, "further_accounts": further }),
            Self::Further { id, name } => json!({ "first": false, "id": id, "name": name }),
        };
    }
}

/// A further account, as the commands list it.
pub fn account_json(account: &AccountInfo) -> Value {
    json!(AccountJson::from(account))
}

impl From<&AccountInfo> for AccountJson {
    fn from(account: &AccountInfo) -> Self {
        Self {
            name: account.name.clone(),
            id: account.id.clone(),
            keys: account.keys,
            keys_max: account.keys_max,
            principals: account.principals,
            created_ms: account.created_ms,
            suspended_ms: account.suspended_ms,
        }
    }
}

/// The account in an ARN. `None` for any other text.
pub fn account_in(arn: &str) -> Option<&str> {
    arn.strip_prefix("arn:")?.split(':').nth(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_account_adds_nothing_to_an_answer() {
        let account = CallerAccount::of(&StatusResponse::default());
        let mut answer = json!({});
        account.add_to(&mut answer);
        assert_eq!(answer, json!({}));
        assert!(account.heading().is_empty() && account.others().is_none());
    }

    #[test]
    fn a_listed_account_keeps_its_fields() {
        let (name, id) = ("shop".to_owned(), "111122223333".to_owned());
        let account = AccountInfo {
            name,
            id,
            keys: 1,
            keys_max: 2,
            principals: 3,
            created_ms: 4,
            ..Default::default()
        };
        let expected = json!({
            "name": "shop",
            "id": "111122223333",
            "keys": 1,
            "keys_max": 2,
            "principals": 3,
            "created_ms": 4,
            "suspended_ms": 0,
        });
        assert_eq!(account_json(&account), expected);
    }

    #[test]
    fn many_unread_accounts_fit_into_a_sentence() {
        let others = |count: u32| {
            let names = (0..count).map(|number| format!("a{number}")).collect();
            CallerAccount::First { further: count, names }.others().unwrap()
        };
        assert_eq!(others(1), "the account a0");
        assert_eq!(others(2), "the accounts a0, a1");
        assert!(others(1_000).ends_with("a8, a9 and 990 more"));
    }
}
