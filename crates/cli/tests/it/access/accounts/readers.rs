//! Every command that reads gives a true answer to every reader.
//!
//! Both accounts own the same things, and the domain has each feature in use. So if one reader is told
//! that something is absent, and the reader who can see it is not, the answer must name its limit.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::harness::{LONG, wait_for};

/// `KEY` stands for a key, `ME` for its owner, and `ARCHIVE` for the reader's way to the archive.
const READS: &str = "\
    access settings, access-key list --all, account list, alias list, alias list KEY, approval list, \
    approval show 00000000000000000000000000000000, audit events, audit list, audit list KEY, \
    audit list KEY --audit-archive ARCHIVE, audit status, audit unused, audit unusual, audit usage, \
    audit usage KEY, audit verify --audit-archive ARCHIVE, backup journal status, backup list backups, \
    backup verify backups, certificate ca status, certificate list, doctor, domain show, drill list, \
    grant list KEY, issuer list, key describe KEY, key inventory, key list, key policy get KEY, \
    key public-key KEY, key rotation list KEY, key rotation status KEY, key tags KEY, \
    key tombstone KEY, key who-can KEY, link status, node list, operator status, \
    policy check --stored, policy explain use-ME, policy history KEY, \
    policy simulate KEY --principal ME --action Encrypt, principal list, report, residency report, \
    residency report KEY, role list, role show key-user, schedule list, service list, status, \
    stored-key describe KEY --name one, stored-key list KEY, upgrade status, whoami";

/// The last words of the commands that change something, use a key, or work on files alone.
const OTHER_VERBS: &str = "\
    abort activate add add-operator admit-clients agent apply approve archive attach-policy begin \
    bench bundle cancel-deletion change-seal completions configure connect console create \
    create-key data-key disconnect \
    deactivate deal decrypt delete delete-material destroy detach-policy dev disable distrust drain \
    enable encrypt end end-sessions enrol enroll exclude export finalize finish gaps import \
    import-keys import-transit init inspect install issue leader login lost-changes mac mark migrate \
    node options promote prove put random re-encrypt receipt recover region register reissue-ca \
    reject remove renew replace replay replicate request reset restore resume retire revoke rotate \
    rotate-domain-key rotate-root schedule-deletion seal server set set-domain-id set-keys \
    set-primary set-region set-roles set-tags sign sign-ca start-code suspend tag token trust \
    undelete undrain unfollow unseal up untag update update-description verify-mac verify-receipt zone";
const OTHER_COMMANDS: [&str; 3] = ["hsm check", "key verify", "mfa verify"];

const ABSENCES: [&str; 8] =
    [" none ", " nothing ", " nobody ", " normal ", " not exist ", " shows no ", "^ no ", " met "];

struct CommandOutput {
    succeeded: bool,
    text: String,
}

impl CommandOutput {
    /// The lines that call something absent or normal, in lower case and without the words with digits.
    fn absences(&self) -> BTreeSet<String> {
        let simplify = |line: &str| {
            let words = line.split(|it: char| it.is_whitespace() || ".,:;".contains(it));
            let words =
                words.filter(|it| !it.is_empty() && !it.contains(|it: char| it.is_ascii_digit()));
            format!("^ {} ", Vec::from_iter(words).join(" ").to_lowercase())
        };
        let lines = self.text.lines().map(simplify);
        lines.filter(|line| ABSENCES.iter().any(|words| line.contains(words))).collect()
    }
}

type Outputs = BTreeMap<&'static str, CommandOutput>;

struct Reader {
    name: &'static str,
    archive: &'static str,
    key: String,
}

struct Site {
    cluster: Cluster,
    first: Reader,
    team: Reader,
    /// Has the repository, the archive and the shipped events.
    dir: tempfile::TempDir,
}

impl Site {
    fn start(nodes: usize, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [backups, archive, events, file] =
            ["backups", "archive", "events", "sections.toml"].map(|name| dir.path().join(name));
        let sections = format!(
            "[backup]\nto = {backups:?}\n[audit]\narchive_to = {archive:?}\nlocal_gib = 0.01\n\
             files = [{{ name = '{FIRST}-siem', dir = {events:?} }}]\n"
        );
        fs::write(&file, sections).unwrap();
        let own = ["--accounts", OWNER, "--node-config", file.to_str().unwrap()];
        let cluster = Cluster::start_with(nodes, &[&own, flags].concat());
        for path in [backups, archive] {
            let link = cluster.dir.path().join(path.file_name().unwrap());
            std::os::unix::fs::symlink(path, link).unwrap();
        }
        let admin = Person::new(&cluster, "dev");
        let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "a", "x": "A".repeat(43) });
        admin.save("keys.json", &json!({ "keys": [key] }).to_string());
        admin.save("plain", "text");
        admin.succeed(&format!("principal create {FIRST}-store --role key-user"));
        admin.succeed(&format!("principal create {FIRST}-amy --role auditor"));
        admin.succeed(&format!("service register s3 --principal {FIRST}-store"));
        admin.succeed("schedule set office --days mon-fri --opens 08:00 --for 10h --time-zone UTC");
        admin.succeed("backup journal set follow");
        admin.succeed("certificate ca request");
        admin.succeed("pki sign-ca --dir pki --request issuing-ca.csr");
        for line in [
            "issuer add prod --url https://issuer.test --audience kms --keys keys.json",
            "certificate ca enable --in issuing-ca.pem --client-lifetime 1d --enrolment two-person",
        ] {
            json(cluster.command(line, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();
        }
        let [first, team] = [("dev", "archive"), ("quince.ada", "nodes")].map(|(name, archive)| {
            let person = Person::new(&cluster, name);
            person.succeed("key create --alias app --tag team=a");
            person.succeed("key rotate app");
            person.succeed("grant create app --grantee role/key-user --operation Decrypt");
            person.succeed("access-key create");
            person.succeed(&format!(
                "encrypt app --in plain --out {name}.enc --request-id use-{name}"
            ));
            Reader { name, archive, key: person.arn_of("app") }
        });
        admin.succeed(&format!("access set --approver {FIRST}-amy --threshold 1"));
        wait_for("the first backup and the archive", LONG, || {
            let is_archived = admin.succeed("audit status")["targets"][0]["acknowledged"] != 0;
            (is_archived && admin.succeed("backup journal status")["all_saved"] == true)
                .then_some(())
        });
        Self { cluster, first, team, dir }
    }

    /// With `other`, runs only the commands about a key, and names that key of its owner.
    fn ask(&self, reader: &Reader, other: Option<(&Reader, &str)>, timeout: &str) -> Outputs {
        let (owner, key) = other.unwrap_or((reader, &reader.key));
        let ask = |line: &'static str| {
            let mut command = Person::new(&self.cluster, reader.name).sign_in(self.cluster.cli());
            let words = line.replace("KEY", key).replace("ME", owner.name);
            let words = words.replace("ARCHIVE", reader.archive);
            let output =
                command.args(["--timeout", timeout]).args(words.split(' ')).output().unwrap();
            let [out, error] =
                [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
            let succeeded = output.status.success();
            assert!(succeeded || error.split(' ').count() > 4, "{line} names no cause: {error}");
            let text = out + &error;
            assert!(
                reader.name == "dev" || !text.contains(FIRST),
                "{line} has a foreign name: {text}"
            );
            (line, CommandOutput { succeeded, text })
        };
        let lines =
            Vec::from_iter(READS.split(", ").filter(|it| other.is_none() || it.contains("KEY")));
        std::thread::scope(|scope| {
            let ask_all = |part: &[&'static str]| Vec::from_iter(part.iter().copied().map(ask));
            let threads =
                Vec::from_iter(lines.chunks(10).map(|part| scope.spawn(move || ask_all(part))));
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        })
    }
}

/// The claims of absence in `answers` that `truth` lacks, and that are not `excused`. The lines of
/// the audit log are no claims: they repeat the answers to other requests.
fn find_false_claims(
    answers: &Outputs,
    truth: &Outputs,
    excused: impl Fn(&CommandOutput, &str) -> bool,
) -> Vec<String> {
    let mut claims = Vec::new();
    for (line, answer) in answers {
        if answer.succeeded && (line.starts_with("audit list") || *line == "audit events") {
            continue;
        }
        let true_claims = truth[line].absences();
        let new = answer.absences().into_iter().filter(|claim| !true_claims.contains(claim));
        claims.extend(new.filter(|it| !excused(answer, it)).map(|it| format!("{line}: {it}")));
    }
    claims
}

#[test]
fn every_command_is_read_here_or_is_known_to_do_something_else() {
    let reference = include_str!("../../../../../../docs/reference/commands.md");
    let names = reference.lines().filter(|line| line.starts_with("##"));
    let names = Vec::from_iter(names.filter_map(|line| Some(line.split_once("# conclave ")?.1)));
    let is_known = |name: &str| {
        let prefix = format!("{name} ");
        names.iter().any(|other| other.starts_with(&prefix))
            || READS.split(", ").any(|line| line == name || line.starts_with(&prefix))
            || OTHER_VERBS.split(' ').any(|verb| name.rsplit(' ').next() == Some(verb))
            || OTHER_COMMANDS.contains(&name)
    };
    assert!(names.len() > 150, "{names:?}");
    assert_eq!(Vec::from_iter(names.iter().copied().filter(|name| !is_known(name))), [""; 0]);
}

#[test]
#[ignore = "long: processor time"]
fn no_reader_hears_that_something_of_another_account_is_absent() {
    let site = Site::start(1, &[]);
    let (of_first, of_team) = (site.ask(&site.first, None, "30"), site.ask(&site.team, None, "30"));
    assert!(of_first["audit status"].text.contains(FIRST), "the control");
    let mut claims = find_false_claims(&of_team, &of_first, |_, claim| claim.contains("account"));
    for (reader, owner, truth) in
        [(&site.first, &site.team, &of_team), (&site.team, &site.first, &of_first)]
    {
        for key in [&owner.key, owner.key.rsplit('/').next().unwrap()] {
            let answers = site.ask(reader, Some((owner, key)), "30");
            // The first account's report on residency covers all accounts.
            let is_limited = |it: &CommandOutput, _: &str| {
                it.text.contains("account") || it.text.starts_with("Residency")
            };
            claims.extend(find_false_claims(&answers, truth, is_limited));
        }
    }
    assert_eq!(claims, [""; 0]);
}

#[test]
#[ignore = "long: processor time"]
fn no_reader_hears_that_something_is_absent_or_normal_because_a_neighbour_is_broken() {
    let mut site = Site::start(3, &["--regions", "a,a,a", "--zones", "x,y,z", "--survive", "zone"]);
    let ask_both =
        |site: &Site, timeout| [&site.first, &site.team].map(|it| site.ask(it, None, timeout));
    let truths = ask_both(&site, "30");
    let compare = |broken: &[Outputs; 2]| -> Vec<String> {
        let is_about_outage = |it: &CommandOutput, claim: &str| {
            claim.contains("quorum") || !it.succeeded && !claim.contains("not exist")
        };
        let pairs = broken.iter().zip(&truths);
        pairs
            .flat_map(|(answers, truth)| find_false_claims(answers, truth, is_about_outage))
            .collect()
    };

    for name in ["backups", "archive", "events"] {
        let path = site.dir.path().join(name);
        fs::rename(&path, path.with_extension("away")).unwrap();
        fs::write(path, "").unwrap();
    }
    let broken = ask_both(&site, "30");
    assert!(!broken[0]["backup list backups"].succeeded, "the control");
    assert_eq!(compare(&broken), [""; 0]);

    site.cluster.kill("n2");
    site.cluster.kill("n3");
    wait_for("the loss of the quorum", LONG, || {
        (site.cluster.own_status("n1")?["has_quorum"] == false).then_some(())
    });
    let broken = ask_both(&site, "2");
    assert_eq!(compare(&broken), [""; 0]);
    let calls_met = |answers: &Outputs| -> Vec<&str> {
        let lines = answers.iter().filter(|(_, it)| it.text.contains("zone: met"));
        lines.map(|(line, _)| *line).collect()
    };
    assert_eq!(calls_met(&truths[0]), ["domain show", "operator status", "status"]);
    assert_eq!(calls_met(&broken[0]), [""; 0]);
}
