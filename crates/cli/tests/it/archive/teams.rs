//! A further account reads its archived entries through the nodes.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::site::ArchiveSite;
use crate::harness::{json, run};
use crate::operations::audit::assert_fails;

/// The command `line`, by a principal of the team.
fn command_of(site: &ArchiveSite, person: &str, line: &str) -> Command {
    let mut command = site.command(line, &[]);
    let file = |extension| site.cluster.pki().join(format!("pay.{person}.{extension}"));
    command.env("CONCLAVE_CLIENT_CERT", file("pem")).env("CONCLAVE_CLIENT_KEY", file("key"));
    command.env_remove("CONCLAVE_AUDIT_KEY");
    command
}

#[test]
fn a_team_gets_the_same_entries_and_events_after_a_trim_and_hears_of_what_is_unread() {
    let site = ArchiveSite::start(1);
    site.call("account create pay --id 402817755310 --operator pay.ada --operator pay.ben");
    for person in ["ada", "ben"] {
        site.call(&format!(
            "pki issue client pay.{person} --days 1 --dir {}",
            site.cluster.pki().display()
        ));
    }
    run(&mut command_of(
        &site,
        "ben",
        "principal set-roles pay.ada --role key-administrator --role auditor",
    ));
    let command = |line: &str| command_of(&site, "ada", line);
    let call = |line: &str| -> Value { json(&mut command(line)).unwrap() };
    call("key create --alias cards");
    call("key describe cards --request-id card-1");
    let end = site.size();
    let list = format!(
        "audit list --until {}",
        conclave_audit::Utc(conclave_input::time::now_ms() + 1_000)
    );
    let events = format!("audit events --to {end}");
    let until_end = |listed: Value| {
        let mut entries = listed["entries"].as_array().unwrap().clone();
        entries.retain(|it| it["index"].as_u64().unwrap() < end);
        entries
    };
    let entries = until_end(call(&list));
    let feed = run(&mut command(&events));
    assert!(
        entries.iter().any(|it| it["action"] == "CreateAccount")
            && !entries.iter().any(|it| it["principal"] == "dev")
    );

    site.wait_until_trimmed(site.fill_segment());
    let kept = call(&list);
    assert!(
        kept["warnings"].to_string().contains("--audit-archive nodes")
            && until_end(kept).is_empty()
    );
    let whole = call(&format!("{list} --audit-archive nodes"));
    assert!(whole["warnings"][0].is_null(), "{whole}");
    assert_eq!(until_end(whole), entries);
    assert_eq!(run(&mut command(&events)), feed);
    fs::write(site.path("feed"), feed).unwrap();
    call("audit gaps --in feed");
    let foreign = call(&format!("audit list --resource {} --audit-archive nodes", site.key));
    assert!(foreign["entries"][0].is_null());

    site.set_outage(true);
    let blind = call("audit list --audit-archive nodes");
    assert!(
        blind["warnings"].to_string().contains("cannot reach the archive")
            && blind["entries"][0].is_object()
    );
    site.set_outage(false);
    if site.path("archive").exists() {
        site.set_outage(true);
        fs::create_dir(site.path("archive")).unwrap();
        assert_fails(command(&events), 1, "cannot reach the archive");
        site.set_outage(false);
    }
    site.list("entries").iter().for_each(|path| drop(site.remove(path)));
    assert_fails(command(&events), 1, "expired or missing");
}
