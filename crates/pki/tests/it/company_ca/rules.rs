//! Each rule of RFC 5280, in every verifier and at load.

use std::time::SystemTime;

use conclave_pki::{IdentityKind, TlsMaterial, count_unread_certificates, mask_certificate};
use rcgen::KeyPair;

use super::{
    draft::{
        CERT_SIGN, CLIENT_AUTH, CLUSTER, CRL_SIGN, DIGITAL_SIGNATURE, Draft, Issued,
        KEY_ENCIPHERMENT, SERVER_AUTH, der, directory, directory_of, dns, encode, sequence, uri,
    },
    verifiers::{assert_accepts, assert_refuses, refusals},
};
use crate::common::HOST;

const OUTSIDE: &str = "is outside the name constraints of the CA \"O=Example Bank, CN=sub\"";
const EXCLUDED: &str = "which the name constraints of the CA \"O=Example Bank, CN=sub\" exclude";

/// A root, and a flawless node that judges other chains.
struct TestPki {
    root: Issued,
    judge: TlsMaterial,
}

impl TestPki {
    fn new() -> Self {
        // The roots of earlier releases have the path length 0, and must allow an issuing CA.
        let root = Draft::ca("root").basic_constraints(true, Some(0)).self_signed();
        let judge = root.issue(Draft::node("judge")).load(&root).unwrap();
        Self { root, judge }
    }

    /// Issues each draft under the previous one.
    fn issue(&self, drafts: &[Draft]) -> Issued {
        let first = self.root.issue(drafts[0].clone());
        drafts[1..].iter().fold(first, |issuer, draft| issuer.issue(draft.clone()))
    }

    #[track_caller]
    fn accepts(&self, drafts: &[Draft]) {
        let node = self.issue(drafts);
        let material = node.load(&self.root).unwrap();
        assert!(material.warning().is_none() && material.is_for_host(HOST));
        assert_accepts(&self.judge, &node);
    }

    #[track_caller]
    fn refuses(&self, drafts: &[Draft], words: &str) {
        let node = self.issue(drafts);
        let refusal = node.refusal(&self.root);
        assert!(refusal.as_ref().is_some_and(|text| text.contains(words)), "{words}: {refusal:?}");
        assert_refuses(&self.judge, &node, words);
    }
}

fn sub() -> Draft {
    Draft::ca("sub")
}

fn n1() -> Draft {
    Draft::node("n1")
}

fn permits(base: Vec<u8>) -> Draft {
    sub().constraints(&[base], &[])
}

fn excludes(base: Vec<u8>) -> Draft {
    sub().constraints(&[], &[base])
}

#[test]
fn constraints_on_uris_apply_to_the_trust_domain() {
    let pki = TestPki::new();
    for inside in [CLUSTER, "KMS.Example.ORG", ".example.org", ".org"] {
        pki.accepts(&[permits(uri(inside)), n1()]);
        pki.refuses(&[excludes(uri(inside)), n1()], EXCLUDED);
    }
    for outside in ["example.org", ".kms.example.org", "ms.example.org", ".xample.org", "kms"] {
        pki.refuses(&[permits(uri(outside)), n1()], OUTSIDE);
        pki.accepts(&[excludes(uri(outside)), n1()]);
    }
    for malformed in ["", ".", "spiffe://kms.example.org", "kms.example.org."] {
        pki.refuses(&[permits(uri(malformed)), n1()], OUTSIDE);
        pki.refuses(&[excludes(uri(malformed)), n1()], EXCLUDED);
    }
    pki.accepts(&[sub().constraints(&[uri("other"), uri(CLUSTER)], &[]), n1()]);
    pki.refuses(&[sub().constraints(&[uri(".org")], &[uri(CLUSTER)]), n1()], EXCLUDED);
    // A lower CA cannot widen the constraints, and its own names are bound too.
    let wider = Draft::ca("low").constraints(&[uri(CLUSTER)], &[]);
    pki.refuses(&[permits(uri("other")), wider, n1()], OUTSIDE);
    let low = |name| Draft::ca("low").names(&[uri(name)]);
    pki.accepts(&[permits(uri(CLUSTER)), low("https://kms.example.org:443/ca"), n1()]);
    for hostless in ["urn:ca", "https://10.0.0.1/", "https://a@b.org/", "https://b.org./"] {
        pki.refuses(&[excludes(uri("b.org")), low(hostless), n1()], EXCLUDED);
    }
    // The parser of identities also reads a URI with a constructed tag.
    let disguised = n1().names(&[der(0xa6, b"spiffe://kms.example.org/node/n1"), dns(HOST)]);
    pki.refuses(&[excludes(uri(CLUSTER)), disguised], "not well-formed");
}

#[test]
fn constraints_on_directory_names_apply_to_the_start_of_the_subject() {
    let pki = TestPki::new();
    let text = |text: &str| der(0x13, text.as_bytes());
    let bank = (10, text("Example Bank"));
    for inside in [
        directory("Example Bank"),
        directory(" example  BANK "),
        directory_of(&[]),
        directory_of(&[bank.clone(), (3, text("n1"))]),
    ] {
        pki.accepts(&[permits(inside.clone()), n1()]);
        pki.refuses(&[excludes(inside), n1()], EXCLUDED);
    }
    for outside in [
        directory("Example"),
        directory("ExampleBank"),
        directory_of(&[(3, text("n1"))]),
        directory_of(&[(11, text("Example Bank"))]),
        directory_of(&[bank, (3, text("n1")), (11, text("more"))]),
    ] {
        pki.refuses(&[permits(outside.clone()), n1()], OUTSIDE);
        pki.accepts(&[excludes(outside), n1()]);
    }
    // Text outside ASCII matches only byte by byte, and escapes no exclusion.
    pki.accepts(&[permits(directory("Zürich")), n1().organization("Zürich")]);
    pki.refuses(&[permits(directory("Zürich")), n1().organization("ZÜRICH")], OUTSIDE);
    pki.refuses(&[excludes(directory("Evil")), n1().organization("E\u{ad}vil")], EXCLUDED);

    pki.accepts(&[permits(directory("Other")), n1().without_subject()]);
    let names = [uri("spiffe://kms.example.org/node/n1"), dns(HOST), directory("Other")];
    pki.refuses(&[permits(directory("Example Bank")), n1().names(&names)], OUTSIDE);
}

#[test]
fn the_constraints_of_a_trusted_ca_apply() {
    let root = sub().constraints(&[uri(CLUSTER), directory("Example Bank")], &[]).self_signed();
    let judge = root.issue(Draft::node("judge")).load(&root).unwrap();
    assert_accepts(&judge, &root.issue(n1()));
    assert_refuses(&judge, &root.issue(n1().organization("Other")), OUTSIDE);
    let foreign = root.issue(n1().names(&[uri("spiffe://other/node/n1")]));
    assert!(foreign.refusal(&root).unwrap().contains(OUTSIDE));
}

#[test]
fn policies_may_be_critical_but_not_required() {
    let pki = TestPki::new();
    let inhibiting = sub().critical_policy().set(54, true, der(0x02, &[0]));
    pki.accepts(&[inhibiting, n1().critical_policy()]);
    let requiring = |is_critical| sub().set(36, is_critical, sequence(&[der(0x80, &[0])]));
    pki.refuses(&[requiring(true), n1()], "unsupported critical extension 2.5.29.36");
    pki.refuses(&[requiring(false), n1()], "has requireExplicitPolicy");
}

#[test]
fn each_refusal_names_its_cause() {
    let pki = TestPki::new();
    pki.accepts(&[sub().key_usage(CERT_SIGN), n1().key_usage(DIGITAL_SIGNATURE)]);
    pki.accepts(&[sub().unknown_extension(false), n1().unknown_extension(false)]);
    for (ca, words) in [
        (sub().key_usage(CRL_SIGN), "CN=sub\" is a CA, but its key usage lacks keyCertSign"),
        (sub().basic_constraints(false, None), "CN=sub\" lacks CA:TRUE"),
        (sub().unknown_extension(true), "CN=sub\" has the unsupported critical extension 1.2.3.4"),
        (sub().expired(), "the intermediate CA \"O=Example Bank, CN=sub\" expired on"),
        (sub().constraints(&[uri(CLUSTER), dns("other")], &[]), "a DNS name, an IP address"),
    ] {
        pki.refuses(&[ca, n1()], words);
    }
    for (leaf, words) in [
        (n1().key_usage(KEY_ENCIPHERMENT), "CN=n1\" has a key usage without digitalSignature"),
        (n1().key_usage(DIGITAL_SIGNATURE | CERT_SIGN), "is no CA, but has the key usage"),
        (n1().basic_constraints(true, None), "has CA:TRUE"),
        (n1().unknown_extension(true), "CN=n1\" has the unsupported critical extension 1.2.3.4"),
        (n1().unknown_extension(false).unknown_extension(false), "the same extension twice"),
        (n1().extended_key_usage(&[CLIENT_AUTH]), "lacks serverAuth"),
    ] {
        pki.refuses(&[sub(), leaf], words);
    }
    let mut alone = pki.issue(&[sub(), n1()]);
    alone.chain.truncate(1);
    assert!(alone.refusal(&pki.root).unwrap().contains("CN=sub\" is unknown"));
}

#[test]
fn an_issuing_ca_is_bound_by_its_path_length_and_its_extended_key_usage() {
    let pki = TestPki::new();
    let issuing = |usages: &[u8]| sub().basic_constraints(true, Some(0)).extended_key_usage(usages);
    pki.accepts(&[issuing(&[CLIENT_AUTH, SERVER_AUTH]), n1()]);
    pki.refuses(&[issuing(&[CLIENT_AUTH, SERVER_AUTH]), Draft::ca("low"), n1()], "pathlen");
    pki.refuses(&[issuing(&[CLIENT_AUTH]), n1()], "lacks serverAuth");
    // Only an error at load can name the certificate: the error of a handshake decides the alert.
    let refusal = pki.issue(&[issuing(&[CLIENT_AUTH]), n1()]).refusal(&pki.root);
    assert!(refusal.unwrap().contains("CN=sub\" lacks serverAuth"));

    let client = pki.issue(&[issuing(&[CLIENT_AUTH]), Draft::client("app")]);
    assert_eq!(client.refusal(&pki.root), None);
    assert_eq!(refusals(&pki.judge, &client)[0], None);
    let client = pki.issue(&[issuing(&[SERVER_AUTH]), Draft::client("app")]);
    assert!(refusals(&pki.judge, &client)[0].as_ref().unwrap().contains("lacks clientAuth"));
}

#[test]
fn a_second_path_counts_if_the_first_violates_a_constraint() {
    let pki = TestPki::new();
    let narrow = pki.issue(&[permits(uri("other"))]);
    let key = KeyPair::from_pem(&narrow.key.serialize_pem()).unwrap();
    let wide = pki.root.issue_for(permits(uri(CLUSTER)), key);
    let mut node = narrow.issue(n1());
    node.chain.extend(wide.chain);
    assert_accepts(&pki.judge, &node);
}

/// webpki sees a copy of a CA without its constraints. That copy must be worthless to a forger.
#[test]
fn a_masked_copy_removes_no_constraint() {
    let pki = TestPki::new();
    let mut node = pki.issue(&[permits(uri("other")), n1()]);
    let (leaf, original) = (node.chain[0].clone(), node.chain[1].clone());
    let copy = mask_certificate(&original).into_owned();
    assert_ne!(copy, original);
    for (intermediates, words) in [
        (vec![copy.clone()], "unknown CA"),
        (vec![copy.clone(), original.clone()], "unknown CA"),
        (vec![original, copy], OUTSIDE),
    ] {
        node.chain = [vec![leaf.clone()], intermediates].concat();
        assert_refuses(&pki.judge, &node, words);
    }
}

#[test]
fn files_from_windows_read_like_clean_files() {
    let pki = TestPki::new();
    let node = pki.issue(&[sub(), n1()]);
    let with_marks = |text: &str| text.replace("-----BEGIN", "\u{feff}-----BEGIN").into_bytes();
    let utf_16 = |text: &str| {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()
    };
    let files = [encode(&pki.root.chain), encode(&node.chain), node.key.serialize_pem()];
    let texts = files.each_ref().map(String::as_str);
    for [ca, chain, key] in [texts.map(with_marks), texts.map(utf_16)] {
        TlsMaterial::from_pem(&ca, &chain, &key, &[IdentityKind::Node], SystemTime::now()).unwrap();
        assert_eq!(count_unread_certificates(&chain), 0);
    }
}
