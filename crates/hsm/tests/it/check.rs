//! The check of a token whose keys cannot be destroyed.

use conclave_hsm::{HsmError, check_token};
use conclave_hsm_faults::control::Faults;
use cryptoki_sys::{CKM_AES_GCM, CKR_OK};

use crate::keys::logged_in;
use crate::sandbox::{block_on, isolated};

fn count_objects() -> usize {
    let (_library, session) = logged_in("n1");
    session.find_objects(&[]).unwrap().len()
}

#[test]
fn a_token_that_loses_labels_is_refused_and_keeps_no_key() {
    isolated("check::a_token_that_loses_labels_is_refused_and_keeps_no_key", |sandbox| {
        for hidden_mechanisms in [vec![], vec![CKM_AES_GCM]] {
            let faults = Faults { ignores_labels: true, hidden_mechanisms, ..Faults::default() };
            sandbox.control.set(&faults);
            let check = block_on(check_token(&sandbox.faulty("n1")));
            let is_refused = matches!(
                check.steps.last(),
                Some(("wrap", Some(HsmError::LabelLost { leftover_id: None, .. })))
            );
            assert!(is_refused && check.leftover_key.is_none(), "{check:?}");
            assert_eq!(count_objects(), 0);
        }
    });
}

#[test]
fn a_key_that_stays_without_a_label_is_named_by_its_id() {
    isolated("check::a_key_that_stays_without_a_label_is_named_by_its_id", |sandbox| {
        // The token reports a destruction, but destroys nothing.
        sandbox.control.set(&Faults {
            functions: vec!["C_DestroyObject".to_owned()],
            fail_always: Some(CKR_OK),
            ignores_labels: true,
            ..Faults::default()
        });
        let check = block_on(check_token(&sandbox.faulty("n1")));
        let error = check.steps.last().unwrap().1.as_ref().unwrap().to_string();
        assert!(error.contains("remove the key with the CKA_ID"), "{error}");
        assert!(check.leftover_key.is_some(), "{check:?}");
        assert_eq!(count_objects(), 1);
    });
}
