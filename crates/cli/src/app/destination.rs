//! Chooses the domain of a command, before any connection. Nodes neither redirect nor forward,
//! because a plaintext would then have reached the wrong domain already.
//!
//! The choice is `--profile`, else the domain in the key's ARN, else the variables such as
//! `CONCLAVE_ENDPOINTS`. A profile replaces all these variables.

use conclave_client::Endpoint;

use super::profiles::{Profile, Profiles};
use crate::global::GlobalOptions;
use crate::output::printable;

/// The domain of a command.
pub(super) enum Destination {
    /// The variables, without a file of profiles. ARNs are sent unchecked.
    Variables,
    /// The variables, beside a file of profiles.
    Unprofiled {
        /// The profile with the domain id of the variables.
        name: Option<String>,
        /// The names of all profiles, for messages.
        choices: String,
    },
    Profile(Box<Profile>),
}

impl Destination {
    /// The error is the message for people.
    pub(super) fn choose(global: &GlobalOptions) -> Result<Self, String> {
        let Some(profiles) = load_profiles(global)? else { return Ok(Self::Variables) };
        let arns: Vec<_> = global.typed.keys.iter().filter_map(|key| KmsArn::parse(key)).collect();
        let Some(name) = global.profile_name().or(arns.first().map(|arn| arn.domain)) else {
            let same = profiles.iter().find(|profile| Some(profile.domain_id) == global.domain_id);
            let name = same.map(|profile| profile.name.clone());
            return Ok(Self::Unprofiled { name, choices: profiles.names() });
        };
        let profile = profiles.find(name)?;
        let is_rewritten =
            |arn: &KmsArn| global.typed.command == "decrypt" && arn.is_multi_region();
        match arns.iter().find(|arn| arn.domain != name && !is_rewritten(arn)) {
            Some(arn) => Err(arn.refuse(Some(name))),
            None => Ok(Self::Profile(Box::new(apply_flags(profile.clone(), global)?))),
        }
    }

    /// The name under which this domain knows `key`: the ARN of a multi-region key moves here.
    pub(super) fn localize_key(&self, key: &str) -> Result<String, String> {
        let Some(arn) = KmsArn::parse(key) else { return Ok(key.to_owned()) };
        let name = match self {
            Self::Variables => None,
            Self::Unprofiled { name, .. } => name.as_deref(),
            Self::Profile(profile) => Some(profile.name.as_str()),
        };
        let KmsArn { partition, account, resource, .. } = arn;
        match name {
            Some(name) if name == arn.domain || arn.is_multi_region() => {
                Ok(format!("arn:{partition}:kms:{name}:{account}:{resource}"))
            }
            // Every copy has the same id.
            None if arn.is_multi_region() => Ok(resource.trim_start_matches("key/").to_owned()),
            None if matches!(self, Self::Variables) => Ok(key.to_owned()),
            _ => Err(arn.refuse(name)),
        }
    }
}

/// `None` without `CONCLAVE_PROFILES`. A profile's name never falls back to the variables.
pub(super) fn load_profiles(global: &GlobalOptions) -> Result<Option<Profiles>, String> {
    match (global.profiles_path(), global.profile_name()) {
        (Some(path), _) => Profiles::load(path).map(Some),
        (None, None) => Ok(None),
        (None, Some(name)) => Err(format!(
            "the profile {name:?} needs a file of profiles; set CONCLAVE_PROFILES or --profiles"
        )),
    }
}

/// Applies the flags that cannot lead to another domain, and refuses the other flags.
fn apply_flags(mut profile: Profile, global: &GlobalOptions) -> Result<Profile, String> {
    let (typed, name) = (&global.typed, &profile.name);
    if let Some(flag) = ["domain-id", "ca-cert"].into_iter().find(|flag| typed.has(flag)) {
        return Err(format!(
            "--{flag} conflicts with the profile {name}; leave the flag out, or change the profile"
        ));
    }
    if typed.has("endpoints") {
        let given: Vec<Endpoint> = global.parse_endpoints().map_err(|error| error.to_string())?;
        if let Some(other) = given.iter().find(|it| !profile.endpoints.contains(it)) {
            return Err(format!(
                "{other} is not among the endpoints of the profile {name}; correct --endpoints, or add the node to the profile"
            ));
        }
        profile.endpoints = given;
    }
    if let Some(path) = global.client_cert.as_ref().filter(|_| typed.has("client-cert")) {
        profile.tls.cert.clone_from(path);
    }
    if let Some(path) = global.client_key.as_ref().filter(|_| typed.has("client-key")) {
        profile.tls.key.clone_from(path);
    }
    Ok(profile)
}

/// The parts of the ARN of a key or an alias. The service checks their syntax.
#[derive(Clone, Copy)]
struct KmsArn<'a> {
    partition: &'a str,
    domain: &'a str,
    account: &'a str,
    resource: &'a str,
}

impl<'a> KmsArn<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        match text.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", partition, "kms", domain, account, resource] => {
                Some(Self { partition, domain, account, resource })
            }
            _ => None,
        }
    }

    fn is_multi_region(&self) -> bool {
        self.resource.starts_with("key/mrk-")
    }

    /// The message for an ARN that does not belong to the `chosen` domain.
    fn refuse(&self, chosen: Option<&str>) -> String {
        let Self { domain, resource, .. } = self;
        let chosen = chosen.unwrap_or("CONCLAVE_ENDPOINTS");
        let alternative = match self.is_multi_region() {
            true => ", or name the local copy by its key id",
            false => "",
        };
        printable(&format!(
            "{resource} is in the domain {domain}, but the command goes to {chosen}, so nothing was sent; give --profile {domain}{alternative}"
        ))
    }
}
