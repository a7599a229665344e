//! The conventions and hints that make the command line easy to learn.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_proto::v1;
use serde_json::{Value, json};
use tonic::Code;

use crate::common::{CliFixture, ScriptedResponse};
use crate::harness::{Cluster, conclave, run};

#[test]
fn the_program_and_its_nodes_name_the_same_version_and_commit() {
    let printed = stdout(conclave(), "--version");
    let version = printed.trim_end().strip_prefix("conclave ").unwrap();
    let number = regex::escape(env!("CARGO_PKG_VERSION"));
    let pattern =
        regex::Regex::new(&format!(r"^{number}(?: \(([0-9a-f]+(?:-dirty)?)\))?$")).unwrap();
    let commit = pattern.captures(version).unwrap().get(1).map_or("", |it| it.as_str());
    if std::env::var_os("CONCLAVE_COMMIT").is_none() {
        let workspace = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        assert_eq!(!commit.is_empty(), fs::exists(format!("{workspace}/.git")).unwrap());
    }

    let cluster = Cluster::start(2);
    let status = stdout(cluster.cli(), "status");
    let line = status.lines().find_map(|line| line.strip_prefix("version of the nodes:"));
    assert_eq!(line.map(str::trim), Some(version), "{status}");
    assert_eq!(stdout(cluster.cli(), "upgrade status").matches(version).count(), 2);
    let status: Value =
        serde_json::from_str(&stdout(cluster.cli(), "status --output json")).unwrap();
    for node in status["nodes"].as_array().unwrap() {
        assert_eq!(node["version"], env!("CARGO_PKG_VERSION"));
        assert_eq!(node["commit"], commit);
    }
}

/// One test has all rules, because the walk starts a process for each command.
#[test]
fn every_help_text_names_options_keys_and_files_in_the_same_way() {
    for line in ["help options", "options"] {
        let help = stdout(conclave(), line);
        assert!(help.contains("--ca-cert") && help.contains("CONCLAVE_ENDPOINTS"), "{help}");
    }
    let texts = help_texts("");
    assert!(texts.iter().any(|(command, _)| command == " key create"));
    for (command, help) in texts {
        assert!(!help.contains("--ca-cert"), "{command}: {help}");
        assert!(help.contains("conclave help options"), "{command}: {help}");
        let has_argument = |word| section(&help, "Arguments:").any(|name| name.contains(word));
        assert_eq!(has_argument("KEY"), help.contains("--key <KEY>"), "{command}: {help}");
        // `policy check` is a linter: it takes no other argument, and a shell glob must work.
        assert!(!has_argument("FILE") || command == " policy check", "{command}");
    }
}

#[test]
fn another_name_of_a_command_is_refused_with_the_right_name() {
    let output = conclave().args(["key", "show", "k"]).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(error.contains("tip: use `conclave key describe`"), "{error}");
}

#[test]
fn the_reference_has_the_exit_codes_of_the_help() {
    let help = stdout(conclave(), "--help");
    let lines = help.lines().skip_while(|line| *line != "Exit codes:").skip(1);
    let in_help: Vec<_> = lines.map_while(|line| line.trim().split_once("  ")).collect();
    assert!(!in_help.is_empty(), "{help}");

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/command-line.md");
    let page = fs::read_to_string(path).unwrap();
    let (_, rest) = page.split_once("\n## Exit codes\n").unwrap();
    let mut in_page = Vec::new();
    let rows = rest.lines().skip_while(|line| !line.starts_with("|---")).skip(1);
    for row in rows.take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        in_page.push((cells[1], cells[2]));
    }
    assert_eq!(in_page, in_help, "command-line.md differs from `conclave --help`");
}

#[test]
fn every_command_names_a_key_in_the_same_ways() {
    let cluster = Cluster::start(1);
    let call = |line: &str| call_json(cluster.cli(), line);
    let key = call("key create --alias demo");
    for name in names_of(&key) {
        for form in [name.clone(), format!("--key {name}")] {
            assert_eq!(call(&format!("key enable {form}"))["arn"], key["arn"]);
            assert_eq!(call(&format!("data-key {form}"))["key_id"], key["arn"]);
        }
    }
    assert_eq!(call("alias create second demo")["alias"], "alias/second");
    for end in ["retire second", "retire --key second", "revoke second"] {
        let grant = call("grant create --key demo --grantee dev --operation Encrypt");
        call(&format!("grant {end} --grant {}", grant["grant_id"].as_str().unwrap()));
    }
    for line in ["grant list demo", "grant list --key demo", "grant list --retirable-by dev"] {
        assert_eq!(call(line)["grants"], json!([]));
    }
    for line in ["key disable", "key disable demo --key second", "decrypt a --key b", "grant list"]
    {
        stderr(cluster.cli(), line, 2);
    }
}

#[test]
fn files_are_named_with_options() {
    for command in ["encrypt", "key import", "key policy put", "pki inspect", "pki bundle"] {
        assert!(stdout(conclave(), &format!("{command} -h")).contains("--in <FILE>"), "{command}");
    }
    assert!(stderr(conclave(), "decrypt secret.enc", 2).contains("name files with --in"));
}

/// The list also survives throttling, and a key that is destroyed during the listing.
#[test]
fn key_list_shows_aliases_state_and_description() {
    let throttle = AtomicBool::new(true);
    let world = CliFixture::with_one_account(move |call| {
        if call.path.ends_with("/ListKeys") {
            let entry = |id: &str| v1::KeyListEntry { key_id: id.into(), key_arn: id.into() };
            let keys = vec![entry("destroyed"), entry("k1")];
            return ScriptedResponse::of(&v1::ListKeysResponse { keys, ..Default::default() });
        }
        let key_id = call.decode::<v1::DescribeKeyRequest>().key_id;
        if key_id == "destroyed" {
            return ScriptedResponse::Error(Code::NotFound, "NotFoundException", "");
        }
        if throttle.swap(false, Ordering::Relaxed) {
            return ScriptedResponse::Error(Code::ResourceExhausted, "ThrottlingException", "");
        }
        let key = v1::KeyMetadata {
            key_id,
            aliases: vec!["alias/demo".into()],
            key_state: "Disabled".into(),
            description: "invoices".into(),
            ..Default::default()
        };
        ScriptedResponse::of(&v1::DescribeKeyResponse { key_metadata: Some(key) })
    });
    let table = world.ok(&["key", "list"]);
    let cells: Vec<_> = table.lines().skip(1).flat_map(str::split_whitespace).collect();
    assert_eq!(cells, ["k1", "alias/demo", "Disabled", "invoices"]);
    assert_eq!(world.json(&["key", "list"])["keys"][0]["aliases"], json!(["alias/demo"]));
}

#[test]
fn audit_list_takes_every_name_of_a_key_and_says_when_more_entries_match() {
    let cluster = Cluster::start(1);
    let key = call_json(cluster.cli(), "key create --alias demo");
    for line in ["key create --alias other", "data-key other", "data-key demo"] {
        stdout(cluster.cli(), line);
    }
    stderr(cluster.cli_as("operator"), "data-key demo", 1);

    let auditor = || cluster.cli_as("auditor");
    let list = "audit list --action GenerateDataKey";
    for name in names_of(&key) {
        let found = call_json(auditor(), &format!("{list} --key {name} --limit 2"));
        let entries = found["entries"].as_array().unwrap();
        let outcomes: Vec<_> = entries.iter().map(|entry| &entry["outcome"]).collect();
        assert_eq!(outcomes, ["success", "denied"], "{name}");
        assert_eq!(found["truncated"], false);
    }
    let newest = call_json(auditor(), &format!("{list} --key demo --limit 1"));
    assert_eq!(newest["entries"][0]["outcome"], "denied");
    assert_eq!(newest["truncated"], true);
    assert!(stderr(auditor(), &format!("{list} --limit 2"), 0).contains("More entries match"));
    assert_eq!(stderr(auditor(), &format!("{list} --limit 3"), 0), "");
}

#[test]
fn audit_list_finds_a_destroyed_key() {
    let world = CliFixture::with_node(|call| match call.path.rsplit('/').next().unwrap() {
        "DescribeKey" => ScriptedResponse::Error(Code::NotFound, "NotFoundException", ""),
        "GetKeyTombstone" => ScriptedResponse::of(&v1::GetKeyTombstoneResponse {
            key_id: "arn".into(),
            ..Default::default()
        }),
        "Head" => ScriptedResponse::of(&v1::AuditHeadResponse::default()),
        _ => {
            let index = if call.decode::<v1::ListAuditRequest>().resource == "arn" { 7 } else { 0 };
            ScriptedResponse::of(&v1::ListAuditResponse { index, ..Default::default() })
        }
    });
    let found = world.json(&["audit", "list", "--key", "92a95ed3-b7e6-4864-8657-2298c70d414a"]);
    assert_eq!(found["entries"][0]["index"], 7);
}

#[test]
fn audit_list_finds_the_aliases_of_a_key_at_a_node_that_ignores_further_resources() {
    let world = CliFixture::with_one_account(|call| match call.path.rsplit('/').next().unwrap() {
        "DescribeKey" => {
            let (arn, aliases) = ("arn:key/1".into(), vec!["alias/pay".into()]);
            let key_metadata = Some(v1::KeyMetadata { arn, aliases, ..Default::default() });
            ScriptedResponse::of(&v1::DescribeKeyResponse { key_metadata })
        }
        "Head" => ScriptedResponse::of(&v1::AuditHeadResponse::default()),
        _ => {
            let (index, resource) = match call.decode::<v1::ListAuditRequest>().resource.as_str() {
                "" => (8, "arn:alias/pay"),
                _ => (7, "arn:key/1"),
            };
            let resources = vec![resource.into()];
            let entry = Some(conclave_proto::audit::Entry { resources, ..Default::default() });
            ScriptedResponse::of(&v1::ListAuditResponse { index, entry, ..Default::default() })
        }
    });
    let found = world.json(&["audit", "list", "--key", "pay"]);
    assert!(found["entries"][0]["index"] == 8 && found["entries"][1].is_null(), "{found}");
}

#[test]
fn the_first_failure_appears_while_the_command_still_retries() {
    let world = CliFixture::without_node();
    let mut child = world.command(&["key", "list"]).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    child.kill().unwrap();
    assert_eq!(child.wait().unwrap().code(), None, "the command had already given up");
    assert!(line.starts_with(&format!("warning: {}: cannot connect", world.endpoint)), "{line}");
}

#[test]
fn commands_for_a_single_node_retry_and_report_a_timeout() {
    let world = CliFixture::without_node();
    let lines = [
        "operator unseal",
        "operator seal",
        "operator status",
        "recover finish --share-file share",
    ];
    let children = lines.map(|line| {
        let mut command = world.command(&["--timeout", "1"]);
        command.args(line.split(' ')).stderr(Stdio::piped()).spawn().unwrap()
    });
    for (line, child) in lines.into_iter().zip(children) {
        let output = child.wait_with_output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(3), "{line}: {stderr}");
        assert!(stderr.contains("Retrying for up to 1 s"), "{line}: {stderr}");
        assert!(stderr.contains("no node accepted the request within"), "{line}: {stderr}");
    }
}

#[test]
fn hints_name_the_command_that_helps() {
    let cluster = Cluster::start(1);
    for (principal, line, right, wrong) in [
        ("operator", "key create", "a role is missing", "principal create"),
        ("dev", "principal create dev --role auditor", "principal set-roles", "principal create"),
        ("dev", "principal remove dev", "another operator", "conclave principal"),
        ("dev", "principal remove nobody", "principal list", "key list"),
        ("dev", "alias delete missing", "alias list", "key list"),
    ] {
        let error = stderr(cluster.cli_as(principal), line, 1);
        assert!(error.contains(right) && !error.contains(wrong), "{line}: {error}");
    }
    let error = stderr(cluster.cli(), "status --endpoints 127.0.0.1:1 --timeout 1", 3);
    assert!(!error.contains("conclave status"), "{error}");
}

#[test]
fn re_encrypt_names_the_commands_for_a_large_file() {
    let cluster = Cluster::start(1);
    stdout(cluster.cli(), "key create --alias files");
    let (plain, encrypted) =
        (cluster.dir.path().join("plain"), cluster.dir.path().join("encrypted"));
    // The first size fits into a request, and the second size does not.
    for size in [5_000, 50_000] {
        fs::write(&plain, vec![7; size]).unwrap();
        run(cluster
            .cli()
            .args(["encrypt", "files", "--in"])
            .arg(&plain)
            .arg("--out")
            .arg(&encrypted));
        let line = format!("re-encrypt --to files --in {}", encrypted.display());
        let error = stderr(cluster.cli(), &line, 1);
        assert!(error.contains("`conclave decrypt`, and then `conclave encrypt`"), "{error}");
    }
}

#[test]
fn a_denial_keeps_the_audit_table_narrow() {
    let cluster = Cluster::start(1);
    stderr(cluster.cli_as("auditor"), "key create", 1);
    let table = stdout(cluster.cli(), "audit list --outcome denied");
    assert!(table.contains("  because a role is missing  "), "{table}");
    assert!(table.lines().all(|line| line.len() < 200), "{table}");
    let json = stdout(cluster.cli(), "--output json audit list --outcome denied");
    assert!(json.contains("because a role is missing. "), "{json}");
}

#[test]
fn set_roles_never_interrupts_a_role_that_remains() {
    let cluster = Cluster::start(1);
    let hint = "principal set-roles auditor --role auditor --role key-administrator";
    let lines = ["principal set-roles auditor --role auditor", hint].repeat(5);
    let changes: Vec<_> = lines.into_iter().map(|line| (cluster.cli(), line)).collect();
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            for (command, line) in changes {
                stdout(command, line);
            }
        });
        while !operator.is_finished() {
            stdout(cluster.cli_as("auditor"), "audit list --limit 1");
        }
    });
    stdout(cluster.cli_as("auditor"), "key create");
}

#[test]
fn the_env_file_of_dev_works_with_a_plain_dot() {
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("script"), ". \"$1/env\" && conclave key create").unwrap();
    let in_clean_shell = "env -i PATH=\"$PATH\" sh script \"$CONCLAVE_DEV_DIR\"";
    let args = ["dev", "--nodes", "1", "--dir", "ann's $cluster", "--exec", in_clean_shell];
    run(conclave().current_dir(root.path()).args(args));
}

fn stdout(mut command: Command, line: &str) -> String {
    String::from_utf8(run(command.args(line.split_whitespace()))).unwrap()
}

fn stderr(mut command: Command, line: &str, exit_code: i32) -> String {
    let output = command.args(line.split_whitespace()).output().unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn call_json(command: Command, line: &str) -> Value {
    serde_json::from_str(&stdout(command, &format!("{line} --output json"))).unwrap()
}

/// All names of a key with the alias `demo`.
fn names_of(key: &Value) -> [String; 5] {
    let (id, arn) = (key["key_id"].as_str().unwrap(), key["arn"].as_str().unwrap());
    let alias_arn = arn.replace(&format!("key/{id}"), "alias/demo");
    [id, arn, "demo", "alias/demo", &alias_arn].map(str::to_owned)
}

/// The names and help texts of `command` and all its subcommands.
fn help_texts(command: &str) -> Vec<(String, String)> {
    let help = stdout(conclave(), &format!("{command} -h"));
    let mut texts = vec![(command.to_owned(), help.clone())];
    let headings = help.lines().filter(|line| line.starts_with("Commands") && line.ends_with(':'));
    let names = headings.flat_map(|heading| section(&help, heading));
    for name in names.filter(|name| !["help", "options"].contains(name)) {
        texts.extend(help_texts(&format!("{command} {name}")));
    }
    texts
}

/// The first word of each line under a heading of a help text.
fn section<'a>(help: &'a str, heading: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = help.lines().skip_while(move |line| *line != heading).skip(1);
    lines.map_while(|line| line.split_whitespace().next())
}
