//! The further accounts of `conclave dev --accounts`.

use conclave_client::Client;
use conclave_kms::access::BuiltInRole;
use conclave_kms::params::AccountName;
use conclave_proto::v1;

use crate::error::CliError;

/// The ids repeat one digit from 1 to 9, and the first account may have one of them.
const ACCOUNTS_MAX: usize = 8;

/// An account with two people, who have all built-in roles, and an application that uses keys.
pub(super) struct DevAccount {
    name: String,
    id: String,
}

impl DevAccount {
    /// The accounts get the ids 111111111111, 222222222222 and so on, except `first_id`.
    pub(super) fn parse_all(names: &[String], first_id: &str) -> Result<Vec<Self>, CliError> {
        let usage = |problem: String| Err(CliError::Usage(format!("--accounts: {problem}")));
        if names.len() > ACCOUNTS_MAX {
            return usage(format!("give at most {ACCOUNTS_MAX} names"));
        }
        for (position, name) in names.iter().enumerate() {
            if let Err(refusal) = AccountName::parse(name) {
                return usage(refusal.to_string());
            }
            if names[..position].contains(name) {
                return usage(format!("{name} appears twice"));
            }
        }
        let ids = (1..=9).map(|digit| digit.to_string().repeat(12)).filter(|id| id != first_id);
        Ok(names.iter().zip(ids).map(|(name, id)| Self { name: name.clone(), id }).collect())
    }

    /// The two people and the application.
    pub(super) fn principals(&self) -> [String; 3] {
        ["ada", "ben", "app"].map(|who| format!("{}.{who}", self.name))
    }

    /// `operator` is of the first account, and `connect` makes the client of a principal.
    pub(super) async fn create(
        &self,
        operator: &Client,
        connect: impl Fn(&str) -> Result<Client, CliError>,
    ) -> Result<(), CliError> {
        let [ada, ben, app] = self.principals();
        let request = v1::CreateAccountRequest {
            name: self.name.clone(),
            id: self.id.clone(),
            operators: vec![ada.clone(), ben.clone()],
            keys_max: None,
            ..Default::default()
        };
        operator.create_account(request).await?;
        // Nobody can change their own roles.
        for (caller, name) in [(&ada, &ben), (&ben, &ada)] {
            let roles = BuiltInRole::ALL.map(|role| role.name().to_owned()).to_vec();
            let request = v1::SetPrincipalRolesRequest { name: name.clone(), roles };
            connect(caller)?.set_principal_roles(request).await?;
        }
        let roles = vec![BuiltInRole::KeyUser.name().to_owned()];
        let request = v1::CreatePrincipalRequest { name: app, roles, ..Default::default() };
        connect(&ada)?.create_principal(request).await?;
        Ok(())
    }

    /// A sentence for the person at the terminal.
    pub(super) fn describe(&self) -> String {
        let [ada, ben, app] = self.principals();
        format!(
            "The account {} ({}) has {ada} and {ben} with all roles, and the key user {app}.",
            self.name, self.id
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(names: &str, first_id: &str) -> Option<Vec<String>> {
        let names: Vec<_> = names.split(',').map(str::to_owned).collect();
        Some(DevAccount::parse_all(&names, first_id).ok()?.into_iter().map(|it| it.id).collect())
    }

    #[test]
    fn each_valid_and_distinct_name_gets_a_free_id() {
        assert_eq!(ids("a,b", "111111111111").unwrap(), ["222222222222", "333333333333"]);
        assert_eq!(ids("a,b,c,d,e,f,g,h", "555555555555").unwrap().len(), ACCOUNTS_MAX);
        for names in ["a,a", "a.b", "", "a,b,c,d,e,f,g,h,i"] {
            assert_eq!(ids(names, "000000000000"), None, "{names}");
        }
    }
}
