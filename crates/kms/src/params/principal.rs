//! References to principals (clients, by the names in their certificates), and request ids.

use conclave_policy::{UserArn, is_principal_name};

use crate::model::key_ref::DomainInfo;
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::truncated;
use crate::model::refusal::invalid::Invalid;

const REQUEST_ID_BYTES_MAX: usize = 128;

/// A principal as named in a request: a bare name or `arn:aws:iam::ACCOUNT:user/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrincipalRef {
    /// `None` for a bare name.
    account: Option<String>,
    name: String,
}

impl PrincipalRef {
    /// Parses a name or an ARN.
    ///
    /// # Errors
    /// [`Refusal::InvalidPrincipal`] if the text is malformed.
    pub fn parse(field: &'static str, text: &str) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Err(Invalid::Missing { field }.into());
        }
        if is_principal_name(text) {
            return Ok(Self { account: None, name: text.to_owned() });
        }
        let arn = UserArn::parse(text);
        let arn = arn.ok_or_else(|| Refusal::InvalidPrincipal { given: truncated(text) })?;
        let account = Some(arn.account().as_str().to_owned());
        Ok(Self { account, name: arn.name().to_owned() })
    }

    /// Like [`Self::parse`], but returns `None` for an empty text.
    pub(crate) fn parse_optional(field: &'static str, text: &str) -> Result<Option<Self>, Refusal> {
        if text.is_empty() { Ok(None) } else { Self::parse(field, text).map(Some) }
    }

    /// The canonical form for records and responses. Refuses a principal of a different account.
    pub(crate) fn arn(&self, domain: &DomainInfo) -> Result<String, Refusal> {
        match &self.account {
            Some(account) if *account != domain.account => {
                Err(Refusal::InvalidPrincipal { given: self.as_given() })
            }
            _ => Ok(domain.principal_arn(&self.name)),
        }
    }

    /// The form used in the request.
    pub(crate) fn as_given(&self) -> String {
        match &self.account {
            Some(account) => format!("arn:aws:iam::{account}:user/{}", self.name),
            None => self.name.clone(),
        }
    }
}

/// The id shared by all attempts of a request: 1 to 128 visible ASCII characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestId(String);

impl RequestId {
    /// Validates an id.
    ///
    /// # Errors
    /// [`Invalid::RequestId`] for a wrong length or invalid characters.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let fits = (1..=REQUEST_ID_BYTES_MAX).contains(&text.len());
        if fits && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(Self(text.to_owned()))
        } else {
            Err(Invalid::RequestId.into())
        }
    }

    /// Generates a random UUID.
    pub fn random() -> Self {
        Self(uuid::Uuid::new_v4().to_string())
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
