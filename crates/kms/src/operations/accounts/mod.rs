//! The operations with which the first account administers the further accounts.
//!
//! None of them changes an existing principal, and only CreateAccount makes tokens. So the first
//! account needs the CA's key to act within an existing account.

mod add_account_operator;
mod common;
mod create_account;
mod dependencies;
mod list_accounts;
mod remove_account;
mod suspension;
mod update_account;

pub(crate) use add_account_operator::AddAccountOperator;
pub(crate) use create_account::CreateAccount;
pub(crate) use list_accounts::ListAccounts;
pub use list_accounts::read_accounts;
pub(crate) use remove_account::RemoveAccount;
pub(crate) use suspension::{ResumeAccount, SuspendAccount};
pub(crate) use update_account::UpdateAccount;
