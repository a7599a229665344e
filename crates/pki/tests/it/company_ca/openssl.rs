//! Compares our verdicts on generated chains with `openssl verify`.
//!
//! The generator leaves out the cases in which Conclave differs on purpose. `rules.rs` has those:
//! the path length of a root, CA:TRUE or keyCertSign in a leaf, repeated extensions, required
//! policies, malformed constraints, and text outside ASCII.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use conclave_prerequisites::has_programs;

use super::draft::{
    CERT_SIGN, CLIENT_AUTH, CRL_SIGN, DIGITAL_SIGNATURE, Draft, Issued, KEY_ENCIPHERMENT,
    SERVER_AUTH, der, directory, dns, encode, uri,
};

const CHAINS: usize = 600;
const DOMAINS: [&str; 4] = ["example.org", "kms.example.org", "badexample.org", "example"];
const ORGANIZATIONS: [&str; 4] = ["Example Bank", "Example Bank", "example  bank", "Other"];
const URI_BASES: [&str; 6] =
    ["example.org", ".example.org", "KMS.example.org", ".org", "example", "org"];

/// `CONCLAVE_CHAINS_SEED` selects other chains.
#[test]
fn verdicts_agree_with_openssl() {
    if !has_programs(&["openssl"]) {
        return;
    }
    let seed = std::env::var("CONCLAVE_CHAINS_SEED").map_or(1, |text| text.parse().unwrap());
    let mut random = Random(seed);
    let chains: Vec<_> = (0..CHAINS).map(|number| random.chain(number)).collect();

    // The names of all CAs differ, so that one call of openssl can verify all chains.
    let dir = tempfile::tempdir().unwrap();
    let (mut roots, mut intermediates) = (String::new(), String::new());
    for (number, chain) in chains.iter().enumerate() {
        roots.push_str(&encode(&chain.root.chain));
        intermediates.push_str(&encode(&chain.leaf.chain[1..]));
        fs::write(dir.path().join(number.to_string()), encode(&chain.leaf.chain[..1])).unwrap();
    }
    fs::write(dir.path().join("roots"), roots).unwrap();
    fs::write(dir.path().join("intermediates"), intermediates).unwrap();
    let [clients, servers] = ["sslclient", "sslserver"].map(|it| verify(dir.path(), it));

    let mut refusals = Vec::new();
    for (number, Chain { root, leaf, is_node }) in chains.iter().enumerate() {
        let is_valid = clients.contains(&number) && (!is_node || servers.contains(&number));
        let refusal = leaf.refusal(root);
        assert_eq!(
            refusal.is_none(),
            is_valid,
            "seed {seed}, chain {number}: {refusal:?}\n{}{}",
            encode(&leaf.chain),
            encode(&root.chain)
        );
        refusals.extend(refusal);
    }
    println!("seed {seed}: {} of {CHAINS} chains are invalid", refusals.len());
    assert!((CHAINS / 4..CHAINS * 3 / 4).contains(&refusals.len()));
    for cause in [
        "the name \"spiffe:",
        "the name \"O=",
        "which permit",
        "exclude",
        "a DNS name",
        "lacks keyCertSign",
        "without digitalSignature",
        "lacks clientAuth",
        "lacks serverAuth",
        "lacks CA:TRUE",
        "pathlen",
        "critical extension",
        "expired",
    ] {
        assert!(refusals.iter().any(|it| it.contains(cause)), "no chain tests {cause:?}");
    }
}

/// The numbers of the chains that openssl accepts for `purpose`.
fn verify(dir: &Path, purpose: &str) -> BTreeSet<usize> {
    let output = Command::new("openssl")
        .current_dir(dir)
        .args(["verify", "-trusted", "roots", "-untrusted", "intermediates", "-purpose", purpose])
        .args((0..CHAINS).map(|number| number.to_string()))
        .output()
        .expect("this test needs openssl");
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().filter_map(|line| line.strip_suffix(": OK")?.parse().ok()).collect()
}

struct Chain {
    root: Issued,
    leaf: Issued,
    is_node: bool,
}

/// A linear congruential generator, with the constants of Knuth's MMIX.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) as usize % limit
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn chain(&mut self, number: usize) -> Chain {
        let mut root = Draft::ca(&format!("root {number}"));
        if self.below(8) == 0 {
            root = self.constrain(root);
        }
        let root = root.self_signed();
        let mut issuer = None::<Issued>;
        for level in 0..self.pick(&[0, 1, 1, 1, 2, 2, 3]) {
            let draft = self.intermediate(&format!("sub {number} {level}"));
            issuer = Some(issuer.as_ref().unwrap_or(&root).issue(draft));
        }
        let is_node = self.below(2) == 0;
        let leaf = issuer.as_ref().unwrap_or(&root).issue(self.leaf(is_node));
        Chain { root, leaf, is_node }
    }

    fn intermediate(&mut self, name: &str) -> Draft {
        let mut draft = self.vary(Draft::ca(name));
        if self.below(2) == 0 {
            draft = self.constrain(draft);
        }
        if self.below(5) == 0 {
            draft = draft.names(&[uri(&format!("spiffe://{}", self.pick(&DOMAINS)))]);
        }
        match self.below(30) {
            0 => draft.key_usage(CRL_SIGN | DIGITAL_SIGNATURE),
            1 => draft.basic_constraints(false, None),
            2..6 => draft.basic_constraints(true, Some(self.pick(&[0, 0, 1]))),
            6..20 => draft.key_usage(CERT_SIGN | CRL_SIGN),
            _ => draft,
        }
    }

    fn leaf(&mut self, is_node: bool) -> Draft {
        let kind = if is_node { "node" } else { "client" };
        let mut names = vec![uri(&format!("spiffe://{}/{kind}/a", self.pick(&DOMAINS)))];
        match self.below(6) {
            0 => names.push(directory(self.pick(&ORGANIZATIONS))),
            1 => names.push(der(0x87, &[self.pick(&[10, 127]), 0, 0, 1])),
            2 | 3 => names.push(dns(&format!("a.{}", self.pick(&DOMAINS)))),
            _ => {}
        }
        let draft = self.vary(Draft::named("a")).names(&names);
        match self.below(30) {
            0 => draft.key_usage(KEY_ENCIPHERMENT),
            1..15 => draft.key_usage(DIGITAL_SIGNATURE),
            _ => draft,
        }
    }

    /// Changes what leaves and intermediates have in common.
    fn vary(&mut self, draft: Draft) -> Draft {
        let draft = draft.organization(self.pick(&ORGANIZATIONS));
        let draft = if self.below(3) == 0 { draft.critical_policy() } else { draft };
        match self.below(60) {
            0 => draft.expired(),
            1 => draft.unknown_extension(true),
            2 => draft.extended_key_usage(&[SERVER_AUTH]),
            3..6 => draft.extended_key_usage(&[CLIENT_AUTH]),
            6..12 => draft.unknown_extension(false),
            12..30 => draft.extended_key_usage(&[SERVER_AUTH, CLIENT_AUTH]),
            _ => draft,
        }
    }

    fn constrain(&mut self, draft: Draft) -> Draft {
        let (permitted, excluded) = self.pick(&[(1, 0), (2, 0), (3, 0), (0, 1), (0, 2), (2, 1)]);
        let bases: Vec<_> = (0..permitted + excluded).map(|_| self.base()).collect();
        draft.constraints(&bases[..permitted], &bases[permitted..])
    }

    fn base(&mut self) -> Vec<u8> {
        match self.below(8) {
            0 => dns(self.pick(&DOMAINS)),
            1 => der(0x87, &[10, 0, 0, 0, 255, 0, 0, 0]),
            2 | 3 => directory(self.pick(&ORGANIZATIONS)),
            _ => uri(self.pick(&URI_BASES)),
        }
    }
}
