//! Installs and runs the simulator. Packages and results stay in the target directory.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_policy::ConditionKey;
use serde_json::json;

use crate::case::{Case, document};

const FILES: [(&str, &str); 3] = [
    ("package.json", include_str!("../../simulator/package.json")),
    ("package-lock.json", include_str!("../../simulator/package-lock.json")),
    ("simulate.mjs", include_str!("../../simulator/simulate.mjs")),
];
/// The error codes of npm for a registry that cannot be reached.
const UNREACHABLE: [&str; 7] = [
    "ENOTFOUND",
    "EAI_AGAIN",
    "ECONNREFUSED",
    "ECONNRESET",
    "ETIMEDOUT",
    "EHOSTUNREACH",
    "ENETUNREACH",
];

pub(super) struct Simulator {
    directory: PathBuf,
    _lock: File,
}

impl Simulator {
    /// Returns `None` if the npm registry cannot be reached.
    pub(super) fn install() -> Option<Self> {
        let name = format!("policy-simulator-{}", digest(&FILES));
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::create_dir_all(&directory).unwrap();
        let lock = File::create(directory.join("lock")).unwrap();
        lock.lock().unwrap();
        if !directory.join("installed").exists() {
            for (name, text) in FILES {
                fs::write(directory.join(name), text).unwrap();
            }
            let output = Command::new("npm")
                .args(["ci", "--no-audit", "--no-fund", "--ignore-scripts"])
                .args(["--fetch-retries", "1", "--fetch-timeout", "20000"])
                .current_dir(&directory)
                .output()
                .expect("Node.js 26 or later is needed, with npm");
            if !output.status.success() {
                let errors = String::from_utf8_lossy(&output.stderr);
                assert!(UNREACHABLE.iter().any(|code| errors.contains(code)), "{errors}");
                return None;
            }
            fs::write(directory.join("installed"), "").unwrap();
        }
        Some(Self { directory, _lock: lock })
    }

    /// The result for each case. The simulator is slow, so the results are cached by input.
    pub(super) fn run(&self, cases: &[Case]) -> Vec<String> {
        let input: String = cases.iter().map(|case| format!("{}\n", simulation(case))).collect();
        let results = self.directory.join(format!("results-{}", digest(&input)));
        if !results.exists() {
            let [input_path, partial] = ["input", "partial"].map(|name| self.directory.join(name));
            fs::write(&input_path, input).unwrap();
            let status = Command::new("node")
                .arg(self.directory.join("simulate.mjs"))
                .stdin(File::open(input_path).unwrap())
                .stdout(File::create(&partial).unwrap())
                .status()
                .unwrap();
            assert!(status.success(), "the simulator failed");
            fs::rename(partial, &results).unwrap();
        }
        let results: Vec<_> =
            fs::read_to_string(results).unwrap().lines().map(String::from).collect();
        assert_eq!(results.len(), cases.len());
        results
    }
}

/// The case in the simulator's format.
pub(super) fn simulation(case: &Case) -> String {
    let user = format!("arn:aws:iam::{}:user/uma", case.account);
    let mut context = json!({});
    for (key, values) in case.context.iter() {
        context[key.to_string()] = match key {
            ConditionKey::CurrentTime => {
                json!(jiff::Timestamp::from_second(values[0].parse().unwrap()).unwrap().to_string())
            }
            _ if key.definition().multivalued => json!(values),
            _ => json!(values[0]),
        };
    }
    let identity = case.identity.iter().enumerate();
    let identity = identity
        .map(|(index, list)| json!({"name": format!("p{index}"), "policy": document(list)}));
    let mut simulation = json!({
        "request": {
            "principal": user,
            "action": case.action,
            "resource": {"resource": case.resource, "accountId": case.resource_account},
            "contextVariables": context,
        },
        "identityPolicies": identity.collect::<Vec<_>>(),
        "serviceControlPolicies": [],
        "resourceControlPolicies": [],
    });
    if let Some(statements) = &case.key_policy {
        // AWS has no holders of roles. For the simulator, the policy names the holder instead.
        let role = format!("arn:aws:iam::{}:role/app", case.account);
        let text = document(statements).to_string().replace(&role, &user);
        simulation["resourcePolicy"] = serde_json::from_str(&text).unwrap();
    }
    // The simulator drops keys of the encryption context, so a tag stands in for each key.
    let text = simulation.to_string();
    let text = text.replace("kms:EncryptionContext:", "aws:PrincipalTag/context-");
    text.replace("KMS:ENCRYPTIONCONTEXT:", "AWS:PRINCIPALTAG/CONTEXT-")
}

fn digest(value: &impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}
