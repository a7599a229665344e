//! Two teams in one cluster: from `account create` to a shared key, and what each team can learn
//! about the other accounts.

mod daily_work;
mod mistakes;
mod readers;
mod replacement;
mod scopes;
pub(crate) mod services;

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use self::services::{Agent, Console};
use crate::harness::{Cluster, json, run};

/// Every name of an account contains its mark. `quince` and `walnut` are also the accounts' names.
const FIRST: &str = "medlar";
const OWNER: &str = "quince";
const USER: &str = "walnut";
const OWNER_ID: &str = "111111111111";
const USER_ID: &str = "402817755310";

/// The principal whose requests for the shared key its owner may see.
const SERVICE: &str = "walnut.app";

/// A principal at the command line, in the directory of the cluster.
struct Person<'a> {
    cluster: &'a Cluster,
    /// The path of the certificate and the key, without the extension.
    files: String,
}

impl<'a> Person<'a> {
    fn new(cluster: &'a Cluster, name: &str) -> Self {
        Self { cluster, files: format!("pki/{name}") }
    }

    fn command(&self, line: &str) -> Command {
        self.sign_in(self.cluster.command(line, &[]))
    }

    fn sign_in(&self, mut command: Command) -> Command {
        command.current_dir(self.cluster.dir.path());
        command.env("CONCLAVE_CLIENT_CERT", format!("{}.pem", self.files));
        command.env("CONCLAVE_CLIENT_KEY", format!("{}.key", self.files));
        command
    }

    #[track_caller]
    fn succeed(&self, line: &str) -> Value {
        json(&mut self.command(line)).expect(line)
    }

    /// Returns the error, which must contain `cause`.
    #[track_caller]
    fn fail(&self, line: &str, cause: &str) -> String {
        let error = json(&mut self.command(line)).expect_err(line);
        assert!(error.contains(cause), "{line}: {error}");
        error
    }

    fn save(&self, file: &str, text: &str) {
        let path = self.cluster.dir.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn arn_of(&self, key: &str) -> String {
        self.succeed(&format!("key describe {key}"))["arn"].as_str().unwrap().to_owned()
    }

    /// Applies a folder with marked names, and with names that all accounts have. Returns the ARN of
    /// the key `app`, under which `MARK.enc` is encrypted.
    fn fill_account(&self, mark: &str, prefix: &str) -> String {
        let statement =
            json!({ "Sid": mark, "Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*" });
        self.save(&format!("{mark}/{mark}-policy.json"), &policy(json!([statement])));
        let tables = format!(
            r#"
            roles.reader = {{ policies = ["{mark}-policy.json"] }}
            roles.{mark}-role = {{ description = "{mark}" }}
            principals."{prefix}{mark}-reader" = {{ roles = ["reader"], tags = {{ team = "{mark}" }} }}
            keys.app = {{ description = "{mark}", aliases = ["{mark}-alias"], tags = {{ team = "{mark}" }} }}
            "#
        );
        self.save(&format!("{mark}/account.toml"), &tables);
        assert_eq!(self.succeed(&format!("apply -f {mark} --yes"))["applied"], true);
        run(&mut self
            .command(&format!("encrypt app --context c={mark} --in plain --out {mark}.enc")));
        self.succeed(&format!(
            "grant create app --grantee role/reader --operation Decrypt --name {mark}"
        ));
        self.arn_of("app")
    }
}

fn policy(statements: Value) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// Creates the second team, whose two people then enrol their service alone.
fn create_team<'a>(cluster: &'a Cluster, admin: &Person<'_>) -> Person<'a> {
    let created = admin.succeed(&format!(
        "account create walnut --id {USER_ID} --keys-max 5 --operator walnut.ada --operator walnut.ben"
    ));
    assert!(created["id"] == USER_ID && created["keys_max"] == 5, "{created}");
    let [ada, ben] = ["walnut.ada", "walnut.ben"].map(|name| {
        admin.succeed(&format!("pki issue client {name} --dir pki --days 1"));
        Person::new(cluster, name)
    });
    ben.succeed(
        "principal set-roles walnut.ada --role operator --role key-administrator --role key-user --role auditor",
    );
    let identity = ada.succeed("whoami");
    assert!(identity["account"] == USER_ID && identity["account_name"] == USER, "{identity}");

    let resource = format!("arn:aws:kms:local:{OWNER_ID}:key/*");
    let statement =
        json!({ "Sid": USER, "Effect": "Allow", "Action": "kms:*crypt", "Resource": resource });
    ada.save("borrow.json", &policy(json!([statement])));
    ada.succeed("role create walnut-borrower --policy borrow.json");
    let token = format!("certificate token {SERVICE} --role walnut-borrower");
    ada.fail(&token, "needs a second person");
    let requests = ben.succeed("approval list");
    ben.succeed(&format!(
        "approval approve {} --yes",
        requests["requests"][0]["id"].as_str().unwrap()
    ));
    ada.succeed(&token);
    ada.succeed(&format!("certificate enrol --in {SERVICE}.token --dir service"));
    ada
}

/// Lets the service of the other team use a new key. Returns the ARN.
fn share_key(owner: &Person<'_>, service: &Person<'_>) -> String {
    owner.succeed("key create --alias quince-shared");
    let arn = owner.arn_of("quince-shared");
    let encrypt = format!("encrypt {arn} --in plain --out shared.enc");
    service.fail(&encrypt, "AccessDeniedException");
    let allow = |sid: &str, account: &str| json!({ "Sid": sid, "Effect": "Allow", "Principal": { "AWS": account }, "Action": "kms:*", "Resource": "*" });
    owner.save(
        "shared.json",
        &policy(json!([allow("own", OWNER_ID), allow("quinceShares", USER_ID)])),
    );
    owner.succeed("key policy put quince-shared --in shared.json");
    run(&mut service.command(&encrypt));
    run(&mut service.command("decrypt --in shared.enc --out opened"));
    assert_eq!(fs::read_to_string(owner.cluster.dir.path().join("opened")).unwrap(), "text");
    let rights = owner.succeed("key who-can quince-shared")["rights"].to_string();
    assert!(rights.contains(&format!("account/{USER_ID}")), "{rights}");
    arn
}

/// The errors for the key `arn` and for the ciphertext of another account, and for the domain.
fn collect_errors(person: &Person<'_>, arn: &str, mark: &str) -> String {
    let ciphertext = person.cluster.dir.path().join(format!("{mark}.enc"));
    fs::copy(&ciphertext, ciphertext.with_file_name("foreign.enc")).unwrap();
    let denied = ["key describe", "key policy get", "grant list"]
        .map(|command| person.fail(&format!("{command} {arn}"), "AccessDeniedException"));
    let of_domain = [
        "node drain n1",
        "node list",
        "backup journal status",
        "account list",
        "audit export --out log",
    ]
    .map(|line| person.fail(line, "only the first account"));
    denied.concat()
        + &of_domain.concat()
        + &person.fail("decrypt --in foreign.enc --out never", "AccessDeniedException")
        + &person.fail(&format!("key who-can {arn}"), "another account")
}

/// The results of the commands that read, each of which must work in a further account.
fn collect_answers(person: &Person<'_>, mark: &str) -> String {
    let mut text = String::new();
    for line in [
        "key list",
        "key list --sort created --tag team",
        "alias list",
        "grant list app",
        "principal list",
        "role list",
        "certificate list --all",
        "approval list",
        "access settings",
        "audit list --limit 1000",
        "audit usage",
        "audit unused",
        "policy history --role reader",
    ] {
        let answer = person.succeed(line);
        assert_ne!(answer["complete"], false, "{line}: {answer}");
        text += &answer.to_string();
    }
    let plan = format!("apply -f {mark} --plan");
    for line in ["status", "doctor", "key who-can app", "policy check --stored", "report", &plan] {
        let answer = person.succeed(line);
        assert_eq!(answer["account"]["name"], mark, "{line}: {answer}");
        assert_ne!(answer["complete"], false, "{line}: {answer}");
        text += &answer.to_string();
    }
    text + &fs::read_to_string(person.cluster.dir.path().join("conclave-report.html")).unwrap()
}

/// The data of all pages that the console shows to a further account.
fn collect_pages(person: &Person<'_>, arn: &str) -> String {
    let console = Console::start(person.command("console"));
    let health = console.call("health", &json!({}));
    assert!(health.contains("\"is_further_account\":true"), "{health}");
    let listings = [
        "keys/list",
        "principals",
        "roles",
        "certificates",
        "approvals/list",
        "services/list",
        "team",
        "calendar",
        "audit/list",
        "policies/review",
    ];
    let of_key = [
        "keys/show",
        "keys/versions",
        "keys/stored",
        "keys/rights",
        "keys/grants",
        "policies/show",
    ];
    health
        + &listings.map(|name| console.call(name, &json!({}))).concat()
        + &of_key.map(|name| console.call(name, &json!({ "key": arn }))).concat()
        + &console.call("services/keys", &json!({ "search": "" }))
        + &console.call("principals/show", &json!({ "name": "dev" }))
        + &console.call("keys/use", &json!({ "arn": arn, "since_ms": 0, "all": true }))
}

fn collect_agent_responses(person: &Person<'_>, mark: &str) -> String {
    let agent = Agent::start(person.command(Agent::LINE), person.cluster.dir.path());
    // Both teams create a transit key of this name.
    agent.call_transit("keys/orders", &json!({}));
    let encrypted = agent.call_transit("encrypt/orders", &json!({ "plaintext": "AQ==" }));
    assert!(encrypted.contains("vault:v1:"), "{encrypted}");
    let described = agent.call_aws("DescribeKey", &json!({ "KeyId": "alias/app" }));
    assert!(described.contains(mark), "{described}");
    described + &agent.call_aws("ListAliases", &json!({})) + &agent.call_aws("ListKeys", &json!({}))
}

#[test]
fn two_teams_share_a_key_and_learn_nothing_else_about_each_other() {
    let cluster = Cluster::start_with(1, &["--accounts", OWNER]);
    let admin = Person::new(&cluster, "dev");
    admin.save("plain", "text");
    admin.succeed("certificate ca request");
    admin.succeed("pki sign-ca --dir pki --request issuing-ca.csr");
    let enable =
        "certificate ca enable --in issuing-ca.pem --client-lifetime 1d --enrolment two-person";
    json(cluster.command(enable, &[1, 2, 3]).current_dir(cluster.dir.path())).unwrap();

    let owner = Person::new(&cluster, "quince.ada");
    let user = create_team(&cluster, &admin);
    let first_key = admin.fill_account(FIRST, "");
    let owner_key = owner.fill_account(OWNER, "quince.");
    let user_key = user.fill_account(USER, "walnut.");
    let shared = share_key(&owner, &Person { cluster: &cluster, files: "service/client".into() });

    for (person, mark, key, other, other_key) in
        [(&owner, OWNER, &owner_key, USER, &user_key), (&user, USER, &user_key, OWNER, &owner_key)]
    {
        let errors = collect_errors(person, other_key, other);
        let sources = [
            collect_answers(person, mark),
            collect_pages(person, key),
            collect_agent_responses(person, mark),
        ];
        assert!(sources[0].contains(SERVICE) && sources[0].contains(&shared), "the shared use");
        for text in &sources {
            // The control: the same search finds the account's own names.
            assert!(text.contains(&format!("{mark}-alias")) && text.contains(key), "{text}");
        }
        for text in sources.iter().chain([&errors]) {
            let text = text.replace(SERVICE, "");
            for foreign in [other, FIRST, first_key.rsplit('/').next().unwrap()] {
                let around =
                    |at: usize| &text.as_bytes()[at.saturating_sub(300)..text.len().min(at + 100)];
                let found = text.find(foreign).map(|at| String::from_utf8_lossy(around(at)));
                assert_eq!(found, None, "{mark} has learnt {foreign}");
            }
        }
    }

    user.save("domain/settings.toml", "settings.mode = 'aws'");
    user.fail("apply -f domain --yes", "only the first account");
    // The shared key's policy is unknown to the caller's account, so only its roles count.
    let simulate = |name| format!("policy simulate {shared} --principal {name} --action Decrypt");
    user.succeed(&simulate(SERVICE));
    user.fail(&simulate("walnut.ada"), "would be denied");

    // The first account's auditors list all entries, but its answers keep to its own account.
    let entries = admin.succeed("audit list --limit 1000").to_string();
    assert!(entries.contains("quince-alias") && entries.contains("walnut-alias"));
    let history = admin.succeed("policy history --role reader");
    assert_eq!(history["versions"].as_array().unwrap().len(), 1, "{history}");
    let report = admin.succeed("report");
    assert!(report["notes"].to_string().contains("the accounts quince, walnut"), "{report}");
    let accounts = admin.succeed("account list")["accounts"].clone();
    assert!(accounts[1]["name"] == USER && accounts[1]["keys"] == 2, "{accounts}");
    admin.succeed("account add-operator walnut --operator walnut.cy");
    admin.succeed("account update walnut --keys-max 2");
    user.fail("key create", "LimitExceededException");
    admin.fail("account remove walnut", "keys");

    let service = Person { cluster: &cluster, files: "service/client".into() };
    mistakes::check_explanations(&owner, &user, &service, &shared);
    mistakes::check_names(&owner);
    mistakes::check_hidden_parts(&admin, &owner, &owner_key);
    mistakes::check_refused_keys(&owner);
    mistakes::check_last_removal(&admin);
}
