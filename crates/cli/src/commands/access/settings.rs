//! `conclave access`: the access settings of the domain, and temporary roles.

use std::time::SystemTime;

use clap::{Args, Subcommand};
use conclave_analysis::access::settings_text;
use conclave_client::Client;
use conclave_inspect::access::load_settings;
use conclave_kms::access::ProtectionException;
use conclave_proto::Feature;
use conclave_proto::v1::{
    AccessSettings, EndRoleRequest, GiveRoleRequest, PutAccessSettingsRequest, RequestRoleRequest,
    Schedule,
};
use serde_json::{Value, json};

use super::exempt_keys::{report_exempt_keys, uncounted_warning};
use crate::{
    app::App,
    commands::operator::approvals::{ApprovalArgs, give_role},
    commands::status::require_feature,
    error::CliError,
    output::with_meta,
    time::{DAY, FutureTime, count_of, parse_seconds, utc},
};

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Show the access settings.
    Settings,
    /// Change access settings. Needs approvals if the domain has approvers.
    Set(SetArgs),
    /// Request a role for a limited time, in an emergency.
    ///
    /// The first call opens an approval request. After the approvals, run the same command again.
    /// If no approver can be reached, k operators approve with --share-file or --approval.
    Request(RequestArgs),
    /// End a temporary role early.
    End {
        /// The name of the role.
        role: String,
        /// The holder of the role; by default you.
        #[arg(long, value_name = "NAME")]
        principal: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RequestArgs {
    /// The name of the role.
    role: String,
    /// The duration, such as 30m or 1h; at most 12h.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_seconds)]
    #[arg(required_unless_present = "until", conflicts_with = "approvals")]
    seconds: Option<u32>,
    /// The end of the role, as given to `conclave operator approve --give-role`.
    #[arg(long, value_name = "TIME", conflicts_with = "seconds", requires = "approvals")]
    until: Option<FutureTime>,
    /// The reason, for the approvers and the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    #[command(flatten)]
    operators: ApprovalArgs,
}

#[derive(Debug, Args)]
#[group(required = true)]
pub(crate) struct SetArgs {
    /// strict: a role and the key policy must both allow. aws: a key policy that names the caller
    /// is enough.
    #[arg(long, value_parser = ["strict", "aws"])]
    mode: Option<String>,
    /// Forbid the deletion of a key that was used in the last DAYS days; 0 ends the protection.
    #[arg(long, value_name = "DAYS", value_parser = count_of::<u32>(DAY, 0..=u32::MAX.into()))]
    deletion_protection_days: Option<u32>,
    /// Let keys with this tag be deleted while they are in use. The protection then also forbids
    /// adding the tag to a key in use.
    #[arg(long, value_name = "TAG=VALUE", value_parser = ProtectionException::parse)]
    deletion_protection_except: Option<ProtectionException>,
    /// Remove the exception to the deletion protection.
    #[arg(long, conflicts_with = "deletion_protection_except")]
    no_deletion_protection_except: bool,
    /// A principal who may approve requests; repeat for several. Replaces all approvers.
    #[arg(long = "approver", value_name = "NAME")]
    approvers: Vec<String>,
    /// Remove all approvers.
    #[arg(long, conflicts_with_all = ["approvers", "threshold"])]
    no_approvers: bool,
    /// The number of approvals for a temporary role, and for a change of the settings.
    #[arg(long, value_name = "NUMBER")]
    threshold: Option<u32>,
    /// The time until an approval request expires, such as 4h; at most 14d.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    approval_lifetime: Option<u32>,
    /// Let each new access key expire after DAYS days; 0 ends the limit. Existing keys and keys for
    /// XKS are not affected.
    #[arg(long, value_name = "DAYS", value_parser = count_of::<u32>(DAY, 0..=3650))]
    access_key_days: Option<u32>,
}

impl SetArgs {
    fn change(self, settings: &mut AccessSettings) {
        fn set<T>(field: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *field = value;
            }
        }
        if self.no_approvers || !self.approvers.is_empty() {
            settings.approvers = self.approvers;
        }
        if let Some(exception) = self.deletion_protection_except {
            settings.deletion_protection_except = Some(exception.to_string());
        }
        if self.no_deletion_protection_except {
            settings.deletion_protection_except = Some(String::new());
        }
        set(&mut settings.mode, self.mode);
        set(&mut settings.deletion_protection_days, self.deletion_protection_days);
        set(&mut settings.approval_threshold, self.threshold.or(self.no_approvers.then_some(0)));
        set(&mut settings.approval_lifetime_seconds, self.approval_lifetime);
        settings.access_key_days = self.access_key_days.or(settings.access_key_days);
    }
}

pub(crate) async fn run(app: &App, command: AccessCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        AccessCommand::Settings => {
            let settings = app.wait("waiting for the cluster", load_settings(&client)).await?;
            app.show(&to_json(&settings), |out| write!(out, "{}", settings_text(&settings)))
        }
        AccessCommand::Set(args) => {
            if args.access_key_days.is_some_and(|days| days != 0) {
                require_feature(app, Feature::ExpiringAccessKeys).await?;
            }
            let mut matching_keys = None;
            let mut warning = None;
            if let Some(exception) = &args.deletion_protection_except {
                require_feature(app, Feature::ProtectionExceptions).await?;
                matching_keys = report_exempt_keys(app, exception).await?;
                warning = matching_keys.is_none().then(|| uncounted_warning(exception));
            }
            let mut settings = load_settings(&app.client_without_request_id()?).await?;
            args.change(&mut settings);
            put_with_count(app, settings, matching_keys).await?;
            // The warning comes last, so that a caller who is refused sees only the refusal.
            if let Some(warning) = warning {
                app.print_warning(&warning);
            }
            Ok(())
        }
        AccessCommand::Request(args) => request_role(app, &client, args).await,
        AccessCommand::End { role, principal } => {
            let request =
                EndRoleRequest { principal: principal.unwrap_or_default(), role: role.clone() };
            let reply = app.wait("ending the role", client.end_role(request)).await?;
            app.show(&with_meta(json!({ "role": role }), &reply), |out| {
                writeln!(out, "ended the temporary role {role}")
            })
        }
    }
}

async fn request_role(app: &App, client: &Client, args: RequestArgs) -> Result<(), CliError> {
    let RequestArgs { role, seconds, until, reason, operators } = args;
    let duration_seconds = seconds.unwrap_or_default();
    let until = until.unwrap_or(FutureTime::In(u64::from(duration_seconds) * 1000));
    let until_ms = until.ms(SystemTime::now());
    let approvals =
        operators.collect_for(&[give_role(app.tls()?.identity().name(), &role, until_ms)])?;
    let reply = if approvals.is_empty() {
        let request = RequestRoleRequest { role: role.clone(), duration_seconds, reason };
        app.wait("requesting the role", client.request_role(request)).await?.map(|it| it.until_ms)
    } else {
        let request = GiveRoleRequest { role: role.clone(), until_ms, reason, approvals };
        app.wait("requesting the role", client.give_role(request)).await?.map(|_| until_ms)
    };
    app.show(&with_meta(json!({ "role": role, "until_ms": reply.value }), &reply), |out| {
        let until = utc(reply.value);
        writeln!(out, "You hold {role} until {until}, or until `conclave access end {role}`.")
    })
}

/// Stores and shows changed settings. The service refuses the change if the version is outdated.
pub(super) async fn put(app: &App, settings: AccessSettings) -> Result<(), CliError> {
    put_with_count(app, settings, None).await
}

/// `matching_keys` is the number of keys with the tag of a new exception.
async fn put_with_count(
    app: &App,
    settings: AccessSettings,
    matching_keys: Option<usize>,
) -> Result<(), CliError> {
    let request = PutAccessSettingsRequest { settings: Some(settings.clone()) };
    let reply =
        app.wait("storing the settings", app.client()?.put_access_settings(request)).await?;
    let mut shown = to_json(&settings);
    if let Some(count) = matching_keys {
        shown["matching_keys"] = json!(count);
    }
    app.show(&with_meta(shown, &reply), |out| write!(out, "{}", settings_text(&settings)))
}

pub(super) fn to_json(settings: &AccessSettings) -> Value {
    let schedules = settings.schedules.iter().map(|(name, schedule)| {
        let Schedule { days, opens, minutes, time_zone } = schedule;
        json!({ "name": name, "days": days, "opens": opens, "minutes": minutes, "time_zone": time_zone })
    });
    let exception = settings.deletion_protection_except.as_deref().filter(|tag| !tag.is_empty());
    json!({
        "mode": settings.mode,
        "deletion_protection_days": settings.deletion_protection_days,
        "deletion_protection_except": exception,
        "approvers": settings.approvers,
        "approval_threshold": settings.approval_threshold,
        "approval_lifetime_seconds": settings.approval_lifetime_seconds,
        "access_key_days": settings.access_key_days(),
        "schedules": schedules.collect::<Value>(),
    })
}
