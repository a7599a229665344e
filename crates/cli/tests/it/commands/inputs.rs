//! Files as people save them, and inputs past their limits.

use std::fs::{self, File};
use std::process::Command;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::json;

use crate::common::CliFixture;
use crate::harness::{self, Cluster, run};

const POLICY: &str = "{\"Version\": \"2012-10-17\",\n\"Statement\": {\"Effect\": \"Allow\", \"Action\": \"kms:Encrypt\", \"Resource\": \"*\"}}\n";
/// The example of the signed note format.
const AUDIT_KEY: &str = "PeterNeumann+c74f20a3+ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW";

/// A command and the limit in its refusal. `@` is an endless file, and so is standard input.
const ENDLESS: [(&str, usize); 37] = [
    ("server --check --config @", 1 << 20),
    ("dev --node-config @", 1 << 20),
    ("cluster configure --in @", 64 << 10),
    ("cluster install", 256 << 10),
    ("status --profiles @", 64 << 10),
    ("status --ca-cert @", 1 << 20),
    ("status --client-cert @", 1 << 20),
    ("status --client-key @", 1 << 20),
    ("pki inspect @", 1 << 20),
    ("certificate enrol --in @ --dir new", 256 << 10),
    ("doctor --after @", 1 << 20),
    ("policy check @", 128 << 10),
    ("role create r --policy @", 128 << 10),
    ("role attach-policy r --policy @", 128 << 10),
    ("key policy put k", 128 << 10),
    ("key create --policy @", 128 << 10),
    ("apply --plan -f endless-policy", 128 << 10),
    ("apply --plan -f large-toml", 16 << 20),
    ("apply --plan -f many-copies", 128 << 20),
    ("apply --plan -f many-keys", 850 << 20),
    ("policy check many-tables", 850 << 20),
    ("role create r --policy 50k --policy 60k", 64 << 10),
    ("mfa verify", 4096),
    ("operator prove --share-file @", 4096),
    ("operator change-seal n1 --to operator --approval @", 64 << 10),
    ("operator approve --residency-change @ --share-file s", 128 << 10),
    ("operator approve --add-node n1 --start-code-files @ --share-file s", 1 << 20),
    ("node start-code --file @", 1 << 20),
    ("key import k --in @", 24 << 10),
    ("key sign k --algorithm ECDSA_SHA_256", 4096),
    ("key mac k --algorithm HMAC_SHA_256", 4096),
    ("key verify k --algorithm ECDSA_SHA_256 --in /dev/null --signature @", 16 << 10),
    ("decrypt", 16 << 10),
    ("re-encrypt --to k", 16 << 10),
    ("audit verify --in @", 512 << 10),
    ("audit gaps --in @", 512 << 10),
    ("audit verify-receipt --in @", 1 << 20),
];

#[test]
fn each_input_past_its_limit_is_refused_in_little_memory() {
    let world = CliFixture::without_node();
    let write = |name: &str, text: &str| {
        fs::create_dir_all(world.path(name).parent().unwrap()).unwrap();
        fs::write(world.path(name), text).unwrap();
    };
    write("endless-policy/keys.toml", "[keys.k]\npolicy = \"/dev/zero\"\n");
    write("large-toml/keys.toml", "");
    File::create(world.path("large-toml/keys.toml")).unwrap().set_len(1 << 30).unwrap();
    let key_policy = POLICY.replace("\"Effect\"", "\"Principal\": \"*\", \"Effect\"");
    write("many-copies/policy.json", &(key_policy + &" ".repeat(32_000)));
    let keys: String = (0..4300).map(|n| format!("keys.k{n}.policy = \"policy.json\"\n")).collect();
    write("many-copies/keys.toml", &keys);
    let keys: String = (0..1_000_000).map(|n| format!("[keys.k{n}]\n")).collect();
    write("many-keys/keys.toml", &keys);
    let dotted = ".a".repeat(60);
    let tables: String = (0..20_000).map(|n| format!("k{n}{dotted} = 1\n")).collect();
    write("many-tables/keys.toml", &tables);
    write("50k", &" ".repeat(50_000));
    write("60k", &" ".repeat(60_000));

    let mut failures = Vec::new();
    for (line, limit) in ENDLESS {
        let uncapped = world.command(&[]);
        let output = Command::new("sh")
            .args(["-c", "ulimit -v 524288 && exec \"$@\"", "sh"])
            .arg(uncapped.get_program())
            .args(line.replace('@', "/dev/zero").split(' '))
            .envs(uncapped.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .env("CONCLAVE_AUDIT_KEY", AUDIT_KEY)
            // Each thread reserves address space, so the number of processors must not count.
            .envs([("TOKIO_WORKER_THREADS", "2"), ("MALLOC_ARENA_MAX", "2")])
            .current_dir(world.path(""))
            .stdin(File::open("/dev/zero").unwrap())
            .output()
            .unwrap();
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let is_refused = matches!(output.status.code(), Some(1 | 2 | 5));
        let spellings = [format!("than {limit} bytes"), format!("than {} MiB", limit >> 20)];
        if !is_refused || !spellings.iter().any(|it| shown.contains(it)) || shown.len() > 1000 {
            failures.push(format!("{line}: {}: {shown}", output.status));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn no_file_is_skipped_without_a_word() {
    let world = CliFixture::without_node();
    fs::create_dir(world.path("files")).unwrap();
    fs::write(world.path("files/keys.toml"), "\u{feff}[keys.k]\r\n").unwrap();
    fs::write(world.path("files/roles.toml.txt"), "").unwrap();
    for format in ["table", "json"] {
        let output = world.run(&["policy", "check", "files", "--output", format]);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{stderr}");
        assert_eq!(stderr.matches("roles.toml.txt is not read").count(), 1, "{stderr}");
    }

    fs::write(world.path("codes"), "# n1\n\nn1 too short\n").unwrap();
    let approve = ["operator", "approve", "--add-node", "n1", "--share-file", "s"];
    let codes = ["--start-code-files", "codes:gone", "--output", "json"];
    let error = world.fails(2, &[&approve[..], &codes].concat());
    assert!(error.contains("codes: line 3 is not") && error.contains("read gone"), "{error}");
}

/// A byte order mark; PowerShell's UTF-16; blank lines and no last line end.
fn saved_forms(clean: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [windows.into(), utf16, format!("\n{}", clean.trim_end().replace('\n', "\n\n")).into()]
}

fn wrapped(line: &str) -> String {
    let pieces = line.trim().as_bytes().chunks(20).map(|piece| str::from_utf8(piece).unwrap());
    pieces.map(|piece| format!("> {piece}\n")).collect()
}

#[test]
fn saved_and_printed_files_read_like_clean_files() {
    let cluster = Cluster::start(1);
    let at = |name: &str| cluster.dir.path().join(name);
    let cli = |line: &str| {
        let mut command = cluster.cli();
        command.args(line.split(' ')).current_dir(cluster.dir.path());
        command
    };
    let printed = |line: &str| String::from_utf8(run(&mut cli(line))).unwrap();
    let read = |name: &str| fs::read_to_string(at(name)).unwrap();
    for number in 1..=3 {
        fs::copy(cluster.share_file(number), at(&format!("share-{number}"))).unwrap();
    }
    printed("key create --alias k --request-id one");
    printed("audit export --out export");
    printed("audit receipt --request-id one --out receipt");
    fs::write(at("message"), "hello").unwrap();
    let ciphertext = STANDARD.encode(run(&mut cli("encrypt alias/k --in message")));
    let code = fs::read_to_string(cluster.node("n1").start_code_file()).unwrap();
    let approve = "operator approve --change-seal n1 --to operator --share-file share-";
    let approvals = [1, 2, 3].map(|number| wrapped(&printed(&format!("{approve}{number}"))));

    for (clean, line) in [
        (wrapped(&read("share-1").replacen('c', "C", 1)), "operator prove --share-file"),
        (approvals.concat(), "operator change-seal n1 --to operator --approval"),
        (
            code.replace('-', " "),
            "operator approve --add-node n1 --share-file share-1 --start-code-files",
        ),
        (POLICY.to_owned(), "policy check"),
        (printed("key policy get alias/k --output json"), "key policy put alias/k --in"),
        (json!({ "CiphertextBlob": ciphertext }).to_string(), "decrypt --in"),
        (read("export"), "audit verify --in"),
        (read("receipt"), "audit verify-receipt --in"),
    ] {
        for saved in saved_forms(&clean) {
            fs::write(at("saved"), saved).unwrap();
            run(&mut cli(&format!("{line} saved")));
        }
    }

    // A signed file stays strict about its content.
    let export = read("export");
    for (text, line) in [
        (export.replacen("\"index\":", "\"index\": ", 1), "audit verify --in saved"),
        (export[..export.len() - 2].to_owned(), "audit verify --in saved"),
        (read("receipt").replace("CreateKey", "CreateKez"), "audit verify-receipt --in saved"),
    ] {
        fs::write(at("saved"), &saved_forms(&text)[1]).unwrap();
        assert_eq!(cli(line).output().unwrap().status.code(), Some(5), "{line}");
    }

    fs::write(at("mistyped"), read("share-2").replacen("-1:", "-1:A", 1)).unwrap();
    let unseal = "operator unseal --share-file share-1 --share-file mistyped";
    let error = harness::json(&mut cli(unseal)).unwrap_err();
    assert!(error.contains("mistyped: this operator share was mistyped"), "{error}");
}
