//! Operator approvals. An approval is signed with a key derived from an operator share, so the
//! share never leaves the operator's machine.
//!
//! Each operator holds a Shamir share, the *operator share*. These actions need the approvals of k
//! operators: adding a node, replacing the operator shares (`deal`), changing a node's *seal* (the
//! protection of the node's own share on disk) or its region, changing the allowed regions,
//! loosening a residency rule, adding or removing a link, enabling an issuing CA, issuing a
//! certificate without the offline CA, widening workload identity, and giving a temporary role without
//! approvers.
//!
//! Each operator runs `conclave operator approve`
//! and gives the output to the person who runs the action. That person may also sign with share
//! files directly.
//!
//! An approval to add a node names the node's *start code*, which identifies a single process.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::SystemTime;

use clap::{ArgGroup, Args};
use conclave_input::time::HOUR_MS;
use conclave_input::time::now_ms;
use conclave_input::{Limit, read_text, split_tokens};
use conclave_kms::access::{BuiltInRole, mark_action};
use conclave_kms::identity::IdentityChange;
use conclave_kms::residency::{CHANGE_TEXT_BYTES_MAX, RuleChange};
use conclave_pki::{NodeName, PrincipalName, RegionName, domain::DomainId};
use conclave_proto::seal::{
    AddLink, AddNode, AllowRegions, ChangeSeal, DealOperatorShares, GiveRole, NodeLocation,
    RemoveLink, SignedApproval,
};
use conclave_seal::approval::{self, Action, VALID_MS_DEFAULT, VALID_MS_MAX};
use conclave_seal::kms::KmsKeyArn;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::{SealId, SealKind, StartCode};
use serde_json::json;

use super::shares::{parse_or_prompt, parse_share};
use crate::app::App;
use crate::commands::pki::ca_terms::CaTermsArgs;
use crate::error::CliError;
use crate::files::printed::json_field;
use crate::output::{indented, printable};
use crate::start_codes::StartCodes;
use crate::time::{FutureTime, HOUR, count_of, utc};
use crate::values::ShareScheme;

/// Room for the approvals of all operators for several nodes.
const APPROVAL_BYTES_MAX: usize = 64 << 10;
/// Room for the policies of a role, with JSON's escapes.
const IDENTITY_CHANGE_BYTES_MAX: usize = 128 << 10;
const HINT: &str = "give a file that `conclave operator approve` wrote";

/// The options that supply approvals to a command.
#[derive(Debug, Args)]
pub(crate) struct ApprovalArgs {
    /// Approve with the operator share in this file; repeat for k shares. Shares are not sent.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    /// A file with the output of `conclave operator approve`; repeat for several.
    #[arg(long = "approval", value_name = "FILE")]
    approvals: Vec<PathBuf>,
}

impl ApprovalArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.has_share_files() || !self.approvals.is_empty()
    }

    pub(crate) fn has_share_files(&self) -> bool {
        !self.share_files.is_empty()
    }

    pub(crate) fn share_files(&self) -> &[PathBuf] {
        &self.share_files
    }

    /// Signs `actions` with each share file, and appends the approvals from the approval files.
    pub(crate) fn collect_for(&self, actions: &[Action]) -> Result<Vec<SignedApproval>, CliError> {
        let mut approvals = Vec::new();
        for file in &self.share_files {
            let share = parse_share(file)?;
            approvals.extend(actions.iter().map(|action| sign(action, &share, Hours::DEFAULT)));
        }
        approvals.extend(self.read_approvals()?);
        Ok(approvals)
    }

    /// The approvals from the approval files alone.
    pub(crate) fn read_approvals(&self) -> Result<Vec<SignedApproval>, CliError> {
        let mut approvals = Vec::new();
        for file in &self.approvals {
            approvals.extend(read(file)?);
        }
        Ok(approvals)
    }
}

/// The validity period of an approval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hours(u64);

impl Hours {
    pub(super) const DEFAULT: Self = Self(VALID_MS_DEFAULT / HOUR_MS);
}

impl FromStr for Hours {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        count_of(HOUR, 1..=VALID_MS_MAX / HOUR_MS)(text).map(Self)
    }
}

/// The values of `--to`.
pub(crate) const SEALS: [&str; 4] = ["operator", "pkcs11", "kms", "file"];

/// The new region of a node. The command has the argument `set_region` with the node's name.
#[derive(Debug, Args)]
#[group(id = "new_region", multiple = false, requires = "set_region")]
pub(crate) struct RegionArgs {
    /// The new region of the node, such as frankfurt.
    #[arg(long, value_name = "REGION")]
    region: Option<RegionName>,
    /// The node shall have no region.
    #[arg(long)]
    no_region: bool,
}

impl RegionArgs {
    /// The change of the node `name`.
    pub(crate) fn location_of(&self, name: &NodeName) -> NodeLocation {
        let region = self.region.as_ref().map(ToString::to_string);
        let region = region.or_else(|| self.no_region.then(String::new));
        NodeLocation { name: name.to_string(), region }
    }
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true)))]
pub(crate) struct ApproveArgs {
    /// Approve adding this node. Read the start code on the machine itself, not from a colleague: a
    /// wrong code admits a wrong machine.
    #[arg(long, value_name = "NAME", group = "action")]
    add_node: Option<String>,
    /// Approve replacing the operator shares.
    #[arg(long, value_name = "K-of-M", group = "action", requires = "principal")]
    deal: Option<ShareScheme>,
    /// The principal that will run `conclave operator deal`, and gets all new shares. Or the
    /// principal that gets the role.
    #[arg(long, value_name = "PRINCIPAL")]
    principal: Option<String>,
    /// Approve a temporary role, for an emergency without approvers.
    #[arg(long, value_name = "ROLE", group = "action", requires_all = ["principal", "until"])]
    give_role: Option<String>,
    /// The end of the role, such as 2026-03-01T12:00:00Z. All operators must give the same time.
    #[arg(long, value_name = "TIME", requires = "give_role")]
    until: Option<FutureTime>,
    /// Approve another kind of seal for this node.
    #[arg(long, value_name = "NAME", group = "action", requires = "to")]
    change_seal: Option<String>,
    /// The new seal. A node with the seal pkcs11 or kms opens without operators.
    #[arg(long, value_name = "SEAL", value_parser = SEALS, requires = "change_seal")]
    to: Option<String>,
    /// The node's key, for the seal kms. The owner of the key can open the node's share.
    #[arg(long, value_name = "ARN", requires = "change_seal")]
    kms_key: Option<KmsKeyArn>,
    /// Approve another region for this node.
    #[arg(long, value_name = "NAME", group = "action", requires = "new_region")]
    set_region: Option<NodeName>,
    /// Approve this complete list of allowed regions, for `conclave domain set`.
    #[arg(long, value_delimiter = ',', value_name = "REGION,...", group = "action")]
    allow_regions: Vec<RegionName>,
    #[command(flatten)]
    region: RegionArgs,
    /// Approve the change of residency rules in this file, from `conclave apply --save-change`.
    #[arg(long, value_name = "FILE", group = "action")]
    residency_change: Option<PathBuf>,
    /// Approve the certificate, the issuer, the trust or the policies in this file, from --save-change
    /// of `conclave pki issue`, `conclave issuer` or `conclave role`.
    #[arg(long, value_name = "FILE", group = "action")]
    identity_change: Option<PathBuf>,

    /// Approve a link to this domain. The domain can then get the material of multi-region keys.
    #[arg(long, value_name = "DOMAIN", group = "action", requires_all = ["id", "regions"])]
    add_link: Option<RegionName>,
    /// The newest id of the domain to link. Ask its operators yourself: a wrong id links a wrong
    /// domain.
    #[arg(long, value_name = "ID", requires = "add_link")]
    id: Option<DomainId>,
    /// All regions that the domain to link may allow.
    #[arg(long, value_delimiter = ',', value_name = "REGION,...", requires = "add_link")]
    regions: Vec<RegionName>,
    /// Approve that multi-region keys go on without their copies in this domain.
    #[arg(long, value_name = "DOMAIN", group = "action")]
    remove_link: Option<RegionName>,
    /// Approve the mark of a person for this principal, which can then approve as a second person.
    #[arg(long, value_name = "PRINCIPAL", group = "action")]
    mark: Option<PrincipalName>,
    /// Approve the issuing CA with this certificate, from `conclave pki sign-ca`.
    #[arg(long, value_name = "FILE", group = "action")]
    enable_ca: Option<PathBuf>,
    #[command(flatten)]
    ca_terms: CaTermsArgs,
    #[command(flatten)]
    start_codes: StartCodes,
    /// The validity period of the approval, 1 to 168 hours.
    #[arg(long, value_name = "HOURS", default_value = "1")]
    valid_hours: Hours,
    /// The file with your operator share; by default, the command prompts. The share stays on this
    /// machine.
    #[arg(long, value_name = "FILE")]
    share_file: Option<PathBuf>,
}

/// `conclave operator approve`.
pub(crate) fn approve(app: &App, args: &ApproveArgs) -> Result<(), CliError> {
    // clap waives `requires` if the required option conflicts with a given option.
    let has_region = args.region.region.is_some() || args.region.no_region;
    for (option, is_given, action, has_action) in [
        ("a region", has_region, "--set-region", args.set_region.is_some()),
        ("--to", args.to.is_some(), "--change-seal", args.change_seal.is_some()),
        ("--kms-key", args.kms_key.is_some(), "--change-seal", args.change_seal.is_some()),
        ("--id", args.id.is_some(), "--add-link", args.add_link.is_some()),
        ("--regions", !args.regions.is_empty(), "--add-link", args.add_link.is_some()),
        ("--until", args.until.is_some(), "--give-role", args.give_role.is_some()),
        (
            "a lifetime or --enrolment",
            args.ca_terms.is_given(),
            "--enable-ca",
            args.enable_ca.is_some(),
        ),
    ] {
        if is_given && !has_action {
            return Err(CliError::Usage(format!("{option} belongs only to {action}")));
        }
    }
    let action = match args {
        ApproveArgs { add_node: Some(name), start_codes, .. } => add_node(name, start_codes)?,
        ApproveArgs { deal: Some(shares), principal: Some(name), .. } => deal(*shares, name),
        ApproveArgs { change_seal: Some(name), to: Some(kind), kms_key, .. } => {
            change_seal(name, &parse_seal(kind, kms_key.as_ref())?)
        }
        ApproveArgs {
            give_role: Some(role), principal: Some(name), until: Some(until), ..
        } => {
            let until_ms = until.ms(SystemTime::now());
            if let Some(power) = describe_emergency_power(role) {
                let note = format!(
                    "With this role from operators, {name} can {power}, until {}.",
                    utc(until_ms)
                );
                app.print_note(&printable(&note));
            }
            give_role(name, role, until_ms)
        }
        ApproveArgs { set_region: Some(name), region, .. } => {
            Action::SetNodeLocation(region.location_of(name))
        }
        ApproveArgs { allow_regions: regions, .. } if !regions.is_empty() => allow_regions(regions),
        ApproveArgs { residency_change: Some(file), .. } => change_residency(app, file)?,
        ApproveArgs { identity_change: Some(file), .. } => change_identity(app, file)?,
        ApproveArgs { add_link: Some(name), id: Some(id), regions, .. } => {
            let list = sorted_names(regions).join(", ");
            app.print_note(&format!(
                "You approve that the domain {name}, with the id {id}, may get multi-region keys in these regions: {list}."
            ));
            add_link(name, *id, regions)
        }
        ApproveArgs { remove_link: Some(name), .. } => {
            app.print_note(&format!(
                "You approve that multi-region keys go on without the domain {name}, and that the replicas of its keys may be promoted."
            ));
            remove_link(name)
        }
        ApproveArgs { enable_ca: Some(file), ca_terms, .. } => ca_terms.review(app, file)?,
        ApproveArgs { mark: Some(name), .. } => {
            app.print_note(&format!(
                "You confirm that one person holds the credentials of {name}, and has no other marked principal."
            ));
            mark_action(name.as_ref())
        }
        _ => {
            let problem = "give --add-node, --add-link, --remove-link, --residency-change, --identity-change, --deal, --change-seal, --set-region, --allow-regions, --enable-ca, --mark or --give-role";
            return Err(CliError::Usage(problem.to_owned()));
        }
    };
    let share = parse_or_prompt(app, args.share_file.as_deref())?;
    let text = approval::to_text(&sign(&action, &share, args.valid_hours));
    app.show(&json!({ "approval": text }), |out| writeln!(out, "{text}"))
}

/// The action of adding the node `name`, whose start code must be in `start_codes`.
pub(crate) fn add_node(name: &str, start_codes: &StartCodes) -> Result<Action, CliError> {
    Ok(add_process(name, &start_codes.get(name)?))
}

/// The action of adding the process with `start_code` as the node `name`.
pub(crate) fn add_process(name: &str, start_code: &StartCode) -> Action {
    let (name, start_code) = (name.to_owned(), start_code.to_string());
    Action::AddNode(AddNode { name, start_code })
}

/// The action of replacing the operator shares. `principal` receives the new shares.
pub(crate) fn deal(shares: ShareScheme, principal: &str) -> Action {
    let ShareScheme { threshold, total } = shares;
    let principal = principal.to_owned();
    Action::DealOperatorShares(DealOperatorShares { threshold, shares: total, principal })
}

/// The seal that `--to` and `--kms-key` name.
pub(crate) fn parse_seal(kind: &str, kms_key: Option<&KmsKeyArn>) -> Result<SealId, CliError> {
    let problem = match (SealKind::parse(kind), kms_key) {
        (Some(SealKind::Operator), None) => return Ok(SealId::Operator),
        (Some(SealKind::Pkcs11), None) => return Ok(SealId::Pkcs11),
        (Some(SealKind::File), None) => return Ok(SealId::File),
        (Some(SealKind::Kms), Some(key)) => return Ok(SealId::Kms(key.clone())),
        (_, Some(_)) => "--kms-key belongs only to --to kms",
        (_, None) => "--to kms needs --kms-key with the ARN of the node's key",
    };
    Err(CliError::Usage(problem.to_owned()))
}

/// The action of moving the share of the node `name` to another seal.
pub(crate) fn change_seal(name: &str, seal: &SealId) -> Action {
    Action::ChangeSeal(ChangeSeal { name: name.to_owned(), seal: seal.to_string() })
}

/// The action of allowing exactly these regions.
pub(crate) fn allow_regions(regions: &[RegionName]) -> Action {
    let mut regions: Vec<String> = regions.iter().map(ToString::to_string).collect();
    regions.sort();
    Action::AllowRegions(AllowRegions { regions })
}

/// The action of linking the domain `name`, which has this newest id and stays within `regions`.
pub(crate) fn add_link(name: &RegionName, id: DomainId, regions: &[RegionName]) -> Action {
    let (name, domain_id) = (name.to_string(), id.0.to_vec());
    Action::AddLink(AddLink { name, domain_id, regions: sorted_names(regions) })
}

/// The action of going on without the domain `name`.
pub(crate) fn remove_link(name: &RegionName) -> Action {
    Action::RemoveLink(RemoveLink { name: name.to_string() })
}

fn sorted_names(regions: &[RegionName]) -> Vec<String> {
    let names: BTreeSet<String> = regions.iter().map(ToString::to_string).collect();
    names.into_iter().collect()
}

/// The action of giving `principal` a temporary role until the Unix time.
pub(crate) fn give_role(principal: &str, role: &str, until_ms: u64) -> Action {
    Action::GiveRole(GiveRole { principal: principal.to_owned(), role: role.to_owned(), until_ms })
}

/// What a role from k operators allows beyond its usual rights.
fn describe_emergency_power(role: &str) -> Option<&'static str> {
    match BuiltInRole::ALL.into_iter().find(|known| known.name() == role)? {
        BuiltInRole::Operator => {
            Some("change the access settings and the approvers without approvals")
        }
        BuiltInRole::KeyAdministrator => Some("replace any key policy, despite a Deny in it"),
        BuiltInRole::KeyImporter | BuiltInRole::KeyUser | BuiltInRole::Auditor => None,
    }
}

/// The action of changing the residency rules. Shows the change that the operator is about to sign.
fn change_residency(app: &App, file: &Path) -> Result<Action, CliError> {
    let hint = "give a file that `conclave apply --plan --save-change` wrote";
    let limit = Limit::new("a change of residency rules", CHANGE_TEXT_BYTES_MAX).with_hint(hint);
    let changes =
        split_tokens(&read_text(file, limit)?, &[RuleChange::TEXT_PREFIX]).map_err(|error| {
            CliError::Usage(format!("{} holds no change: {error}; {hint}", file.display()))
        })?;
    let Some(change) = RuleChange::from_text(&changes[0]).filter(|_| changes.len() == 1) else {
        return Err(CliError::Usage(format!(
            "{} holds no change, or several; {hint}",
            file.display()
        )));
    };
    app.print_note(&format!(
        "Hand on the approval only if you agree to this change of the residency rules:\n{}",
        indented(&change.to_string()).trim_end()
    ));
    Ok(change.to_action())
}

/// The action of issuing a certificate, or of widening workload identity. Shows the change that the
/// operator is about to sign.
fn change_identity(app: &App, file: &Path) -> Result<Action, CliError> {
    let hint = "give a file from --save-change of `conclave pki issue`, `conclave issuer` or `conclave role`";
    let limit =
        Limit::new("a change of workload identity", IDENTITY_CHANGE_BYTES_MAX).with_hint(hint);
    let text = read_text(file, limit)?;
    let change: IdentityChange = serde_json::from_str(&text).map_err(|error| {
        CliError::Usage(format!(
            "{} holds no change (line {}); {hint}",
            file.display(),
            error.line()
        ))
    })?;
    app.print_note(&format!(
        "Hand on the approval only if you agree to this change:\n{}",
        indented(&change.to_string()).trim_end()
    ));
    Ok(change.to_action())
}

/// Approves an action with an operator share.
pub(crate) fn sign(action: &Action, share: &OperatorShare, hours: Hours) -> SignedApproval {
    approval::sign(action, share, now_ms(), hours.0 * HOUR_MS)
}

/// Reads at least one approval.
pub(crate) fn read(file: &Path) -> Result<Vec<SignedApproval>, CliError> {
    let text = read_text(file, Limit::new("approvals", APPROVAL_BYTES_MAX).with_hint(HINT))?;
    let text = json_field(&text, &["approval"]).unwrap_or_else(|| text.to_string());
    let refused = |problem: &str| {
        CliError::Usage(format!("{} holds no approval: {problem}; {HINT}", file.display()))
    };
    let lines = split_tokens(&text, &[approval::PREFIX]).map_err(|it| refused(&it.to_string()))?;
    let approvals: Option<_> = lines.iter().map(|line| approval::from_text(line)).collect();
    approvals.ok_or_else(|| refused("the text is cut off or mistyped, or other text follows"))
}
