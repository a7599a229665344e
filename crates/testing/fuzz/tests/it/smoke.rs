//! Runs every target on a deterministic sequence of inputs for a second or two. Past failures from
//! `regressions/` run first. The short tier runs fewer cases, with `CONCLAVE_FUZZ_PERCENT=10`.

use conclave_fuzz::{TARGETS, Target, check, mutate};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

#[track_caller]
fn run(name: &str) {
    let target: &Target =
        TARGETS.iter().find(|target| target.name == name).expect("the list names targets");
    let seeds = target.seeds();
    for (number, seed) in (target.valid)().iter().enumerate() {
        assert!(
            check(target, seed),
            "valid input {number} was refused: what does this target test?"
        );
    }
    for seed in &seeds {
        check(target, seed);
    }
    let percent: u32 = std::env::var("CONCLAVE_FUZZ_PERCENT")
        .map_or(100, |text| text.parse().expect("CONCLAVE_FUZZ_PERCENT is a number"));
    let cases = target.smoke_cases * percent / 100;
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let outcome = TestRunner::new_with_rng(config, rng).run(&mutate::inputs(seeds), |input| {
        check(target, &input);
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!(
            "{failure}\nkeep that input as crates/testing/fuzz/regressions/{name}/WHAT-IT-SHOWS"
        );
    }
}

macro_rules! each {
    ($($name:ident),* $(,)?) => {
        $(
            #[test]
            fn $name() {
                run(stringify!($name));
            }
        )*

        #[test]
        fn no_target_is_left_out() {
            let run = [$(stringify!($name)),*];
            let all: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            assert_eq!(run.as_slice(), all);
        }
    };
}

each![
    kms_request,
    certificate_request,
    batch_request,
    joined_call,
    ciphertext_line,
    json_request,
    sts_request,
    web_token,
    session_token,
    key_set,
    identity_change,
    cluster_request,
    peer_request,
    peer_response,
    console_sign_in,
    proxy_header,
    pkcs11_request,
    pkcs11_response,
    xks_call,
    kmip_request,
    kmip_response,
    transit_request,
    transit_export,
    kubernetes_seed,
    domain_proof,
    link_request,
    link_response,
    link_greeting,
    store_command,
    raft_entry,
    log_record,
    snapshot_file,
    audit_segment,
    audit_index,
    packed_entry,
    audit_archive,
    audit_gaps,
    data_directory,
    hsm_wrapped,
    journal_object,
    format_1_disk,
    format_1_export,
    encrypted_record,
    public_record,
    export_file,
    checkpoint_note,
    audit_entry,
    audit_receipt,
    audit_events,
    residency_history,
    operator_share,
    resume_statement,
    ciphertext,
    store_ciphertext,
    store_frame,
    enrolment_token,
    seal_key,
    residency_change,
    saved_text,
    config_toml,
    cluster_description,
    setup_file,
    certificate,
    certificate_path,
    names_and_addresses,
    time_and_duration,
    key_policy,
    signed_request,
    envelope,
    ber_key,
    kms_seal,
    s3_response,
];
