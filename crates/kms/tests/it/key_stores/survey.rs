//! An object comes into use only if a majority of the voters has it.

use conclave_kms::key_stores::{DeviceError, ObjectFacts};

use super::*;

/// The outcome of a CreateKey after these answers: a digit for a fingerprint, `?` for a missing
/// object, and `!` for a silent voter.
fn create_after(answers: &str) -> Result<u8, String> {
    let mut service = with_store();
    let caller = service.caller("ada");
    let request = store_key("own").try_into().unwrap();
    let StoreQuestion::Survey(asked) = question(&mut service, &caller, &request) else { panic!() };
    let answer = |byte| match byte {
        b'?' => Err(DeviceError::Missing),
        b'!' => Err(DeviceError::Failed("silent".to_owned())),
        digit => Ok(ObjectFacts {
            fingerprint: [digit - b'0'; 32],
            public_key: None,
            weaknesses: vec!["extractable".to_owned(), "x".repeat(100_000)],
        }),
    };
    asked.answer(answers.bytes().zip(1..).map(|(it, n)| (format!("n{n}"), answer(it))).collect());
    service.call_as(&caller, &request).reply.map_err(|refusal| refusal.message())?;
    let object = stores(&mut service, "aud").remove(0).objects.pop().unwrap();
    assert_eq!(object.weaknesses, ["extractable"]);
    Ok(hex::decode(object.fingerprint).unwrap()[0])
}

#[test]
fn the_called_node_has_no_more_say_than_any_other_voter() {
    for (answers, chosen) in [("1", 1), ("122", 2), ("?11", 1), ("1!1", 1), ("33!13", 3)] {
        assert_eq!(create_after(answers), Ok(chosen), "{answers}");
    }
    for answers in ["1!!", "12?", "1122", "11!!", "11?!2"] {
        assert!(create_after(answers).unwrap_err().starts_with("no majority"), "{answers}");
    }
    assert!(create_after("!1!").unwrap_err().ends_with("; at n1, n3: silent"));
}
