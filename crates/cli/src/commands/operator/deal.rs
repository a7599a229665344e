//! `conclave operator deal` and `node remove --compromised`: replace the operator shares.
//!
//! *Operator shares* are the Shamir shares with which people unseal nodes. The steps:
//!
//! 1. Collect the *approvals*: signatures made with k of the current operator shares.
//! 2. Check the node against its *start code*, which the operator reads on the node's machine and
//!    which authenticates the node's process.
//! 3. *Prepare*: the node returns the new operator shares, which are not valid yet, and a new
//!    *domain id*, by which clients authenticate the cluster.
//! 4. Write the shares and the domain id to files.
//! 5. *Commit*: the new operator shares become valid, and the nodes get shares of a new root key.
//!
//! If the commit reports an error, either set of operator shares may be valid.

use std::io::{self, Write};

use clap::Args;
use conclave_client::Client;
use conclave_kms::KeyId;
use conclave_pki::NodeName;
use conclave_proto::v1::{CompromisedNode, DealtOperatorShares, OperatorSharesPlan};
use serde_json::json;

use super::aftermath::{AFTER_NEW_SHARES, AFTER_THEFT, AFTER_THEFT_OF_STORES, ENDED_CREDENTIALS};
use super::approvals::{self, ApprovalArgs};
use super::shares::{NewSharesArgs, share_paths, write_domain_id, write_shares};
use crate::{app::App, error::CliError, start_codes::StartCodes, values::ShareScheme};

#[derive(Debug, Args)]
pub(crate) struct DealArgs {
    #[command(flatten)]
    approvals: ApprovalArgs,
    #[command(flatten)]
    start_codes: StartCodes,
    #[command(flatten)]
    new_shares: NewSharesArgs,
}

/// Replaces the operator shares, and removes the `compromised` node in the same change.
///
/// The new shares are written to disk before the commit. `client` must be pinned to a node with a
/// known start code, because an attacker can impersonate a node.
pub(crate) async fn run(
    app: &App,
    client: &Client,
    args: &DealArgs,
    compromised: Option<&NodeName>,
    new_audit_key: bool,
) -> Result<(), CliError> {
    let paths = share_paths(&args.new_shares)?;
    let tls = app.tls()?;
    let action = approvals::deal(args.new_shares.shares, tls.identity().name());
    // After a compromise, only the processes with these start codes get a new share.
    let start_codes = args.start_codes.all().into_iter();
    let compromised = compromised.map(|name| CompromisedNode {
        name: name.to_string(),
        start_codes: start_codes.map(|(name, code)| (name.to_string(), code.to_string())).collect(),
    });
    let plan = OperatorSharesPlan {
        approvals: args.approvals.collect_for(&[action])?,
        shares: args.new_shares.shares.total,
        threshold: args.new_shares.shares.threshold,
        compromised,
        new_audit_key,
    };
    let start_key = app.wait("waiting for the cluster", args.start_codes.check(client)).await?;
    let mut prepared =
        app.wait("preparing", start_key.prepare_operator_shares(client, &plan)).await?;
    write_shares(
        &paths,
        std::mem::take(&mut prepared.operator_shares),
        &args.new_shares.recipients,
    )?;
    let domain_id = hex::encode(&prepared.domain_id);
    write_domain_id(&args.new_shares, &domain_id)?;

    let dir = args.new_shares.dir().display();
    let commit = start_key.commit_operator_shares(client, &prepared.id);
    let dealt = match app.wait("replacing the operator shares", commit).await {
        Ok(dealt) => dealt,
        Err(error) => {
            app.print_note(&format!(
                "Keep the old operator shares and the shares in {dir}: either set may be valid, and an error message proves nothing. \
                 Unseal each sealed node with the generation that it names, and run `conclave operator prove` with a new share. \
                 If that is refused, run this command again with the old shares and another directory. \
                 Destroy no set until `conclave operator prove` says that no node needs it."
            ));
            if new_audit_key {
                app.print_note("The audit key is unknown too. To get a new one, run the command again with the valid set.");
            }
            return Err(error);
        }
    };
    let ShareScheme { threshold, total } = args.new_shares.shares;
    let mut json = json!({
        "operator_generation": prepared.generation,
        "domain_id": domain_id,
        "shares": paths,
        "share_threshold": threshold,
        "share_epoch": dealt.share_epoch,
        "missing": dealt.missing,
    });
    if let Some(CompromisedNode { name, .. }) = &plan.compromised {
        json["removed"] = name.as_str().into();
        let mut known_keys = dealt.known_keys.clone();
        if dealt.known_keys_left_out > 0 {
            known_keys.pop(); // The sentence for older clients.
        }
        json["key_store_keys"] = known_keys.iter().filter(|id| needs_store(id)).cloned().collect();
        json["known_keys"] = known_keys.into();
        json["known_keys_left_out"] = dealt.known_keys_left_out.into();
        json["deleted_access_keys"] = dealt.deleted_access_keys.clone().into();
    }
    if new_audit_key {
        json["audit_verifier_key"] =
            json!(Some(&dealt.audit_verifier_key).filter(|key| !key.is_empty()));
    }
    app.show(&json, |out| {
        writeln!(
            out,
            "The operator shares of generation {} are in {dir}, any {threshold} of the {total} unseal.\n\
             There are no other copies: give each share to a different person, then delete the files.\n\
             Each person then runs `conclave operator prove`. Older backups need the old shares: make a new backup.",
            prepared.generation
        )?;
        match &plan.compromised {
            Some(CompromisedNode { name, .. }) => show_removed(out, name, &dealt)?,
            None if dealt.missing.is_empty() => {
                writeln!(out, "Destroy the old operator shares when you no longer need the older backups: together with an old disk or backup they still reveal the keys.")?;
            }
            None => writeln!(
                out,
                "The old operator shares still unseal {}, until the new node shares arrive. Keep them until `conclave operator prove` says that no node needs them",
                dealt.missing.join(", ")
            )?,
        }
        writeln!(
            out,
            "\nThe domain has a new id. Clients with an older id still work, but an attacker with old keys can pose as the cluster to them.\n\
             For each client:\n  export CONCLAVE_DOMAIN_ID={domain_id}\n\
             For the configuration of each node, once `conclave status` shows no node without a share:\n  domain_id = \"{domain_id}\""
        )?;
        match dealt.audit_verifier_key.as_str() {
            "" if new_audit_key => writeln!(out, "\nWARNING: The node is too old to replace the audit key. Upgrade the cluster, and run `conclave operator deal --new-audit-key`.")?,
            "" => {}
            key => writeln!(
                out,
                "\nThe audit log has a new key. Give it to the auditors yourself, because the old key does not vouch for it:\n  export CONCLAVE_AUDIT_KEY={key}"
            )?,
        }
        match plan.compromised {
            Some(_) => writeln!(out, "\n{AFTER_THEFT}\n\n{ENDED_CREDENTIALS}"),
            None => writeln!(out, "\n{AFTER_NEW_SHARES}"),
        }
    })
}

/// Prints the next steps after the removal of a compromised node.
fn show_removed(out: &mut dyn Write, name: &str, dealt: &DealtOperatorShares) -> io::Result<()> {
    writeln!(
        out,
        "\n{name} is removed, and its keys decrypt no new data. Stop it and wipe its data directory."
    )?;
    if !dealt.missing.is_empty() {
        writeln!(
            out,
            "\nThese members did not confirm the removal: {}. Stop them now: an attacker with the keys of {name} can \
             impersonate the other nodes to them. Bring them back with `conclave node replace`.",
            dealt.missing.join(", ")
        )?;
    }
    if !dealt.deleted_access_keys.is_empty() {
        writeln!(
            out,
            "\n{name} had the secrets of all access keys, so the keys are deleted. These principals need \
             `conclave access-key create`: {}",
            dealt.deleted_access_keys.join(", ")
        )?;
    }
    let (in_stores, others): (Vec<_>, Vec<_>) =
        dealt.known_keys.iter().partition(|id| needs_store(id));
    if dealt.known_keys_left_out > 0 {
        writeln!(
            out,
            "\n{name} had the material of all keys, which are too many to list here. Run `conclave key list --ids-only` \
             in each account now. Replace each key and re-encrypt its data."
        )?;
    } else if !others.is_empty() {
        writeln!(
            out,
            "\n{name} had the material of these keys. Replace each key and re-encrypt its data:"
        )?;
        others.iter().try_for_each(|key| writeln!(out, "{key}"))?;
    }
    if !in_stores.is_empty() {
        let more = if dealt.known_keys_left_out > 0 { ", and possibly others," } else { "" };
        writeln!(
            out,
            "\nThese keys{more} need a key store, so a copy of {name} alone cannot use them:"
        )?;
        in_stores.iter().try_for_each(|key| writeln!(out, "{key}"))?;
        writeln!(out, "{AFTER_THEFT_OF_STORES}")?;
    }
    Ok(())
}

fn needs_store(key_id: &str) -> bool {
    KeyId::parse(key_id).is_some_and(|id| id.needs_key_store())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDINARY: &str = "1234abcd-12ab-44cd-96ef-1234567890ab";
    const IN_STORE: &str = "1234abcd-12ab-54cd-96ef-1234567890ab";

    fn remedy(keys: &[&str]) -> String {
        let known_keys = keys.iter().map(|id| (*id).to_owned()).collect();
        let mut text = Vec::new();
        show_removed(&mut text, "n3", &DealtOperatorShares { known_keys, ..Default::default() })
            .unwrap();
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn the_keys_of_a_store_have_their_own_list_and_remedy() {
        let text = remedy(&[IN_STORE, ORDINARY]);
        assert!(text.contains(&format!("re-encrypt its data:\n{ORDINARY}\n\n")), "{text}");
        assert!(text.ends_with(&format!("them:\n{IN_STORE}\n{AFTER_THEFT_OF_STORES}\n")), "{text}");
        assert!(!remedy(&[ORDINARY]).contains("key store"));
        assert!(!remedy(&[IN_STORE]).contains("had the material"));
    }
}
