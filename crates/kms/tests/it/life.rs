//! A model-based test of a key's life cycle, with operations in any order. `imported_life/` covers
//! keys with imported material.

use crate::common::{NOW_MS, Service, decrypt, encrypt};
use conclave_input::time::DAY_MS;
use conclave_kms::{ON_DEMAND_ROTATIONS_MAX, Refusal, Request, Response};
use conclave_proto::v1;
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum TestStep {
    Enable,
    Disable,
    Schedule {
        days: i32,
    },
    Cancel,
    Rotate,
    EnableRotation {
        days: i32,
    },
    DisableRotation,
    Encrypt,
    /// Decrypts an earlier ciphertext of any version.
    Decrypt(prop::sample::Index),
    /// All clocks advance, and due actions run.
    AdvanceAllClocks {
        days: u64,
    },
    /// Due actions run. Then a single node's clock advances, and no further action may run.
    AdvanceOneClock {
        days: u64,
    },
}

fn step() -> impl Strategy<Value = TestStep> {
    prop_oneof![
        2 => Just(TestStep::Enable),
        1 => Just(TestStep::Disable),
        1 => (7..=30).prop_map(|days| TestStep::Schedule { days }),
        2 => Just(TestStep::Cancel),
        2 => Just(TestStep::Rotate),
        1 => (90..=120).prop_map(|days| TestStep::EnableRotation { days }),
        1 => Just(TestStep::DisableRotation),
        3 => Just(TestStep::Encrypt),
        3 => any::<prop::sample::Index>().prop_map(TestStep::Decrypt),
        2 => (1..=60_u64).prop_map(|days| TestStep::AdvanceAllClocks { days }),
        1 => (1..=800_u64).prop_map(|days| TestStep::AdvanceOneClock { days }),
    ]
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Enabled,
    Disabled,
    PendingDeletion { at_ms: u64 },
    Destroyed,
}

/// An independent model of the key's life cycle.
#[derive(Debug)]
struct Model {
    now_ms: u64,
    state: State,
    versions: u32,
    on_demand: u32,
    /// The period in days, and the time of the next rotation.
    rotation: Option<(u64, u64)>,
}

type StepResult = Result<(), &'static str>;

impl Model {
    /// Whether the key can be used or rotated.
    fn usable(&self) -> StepResult {
        match self.state {
            State::Enabled => Ok(()),
            State::Disabled => Err("DisabledException"),
            State::PendingDeletion { .. } => Err("KMSInvalidStateException"),
            State::Destroyed => Err("NotFoundException"),
        }
    }

    /// Whether the key exists and is not pending deletion.
    fn changeable(&self) -> StepResult {
        match self.state {
            State::Disabled => Ok(()),
            _ => self.usable(),
        }
    }

    fn apply(&mut self, step: &TestStep) -> StepResult {
        match step {
            TestStep::Enable => self.changeable().map(|()| self.state = State::Enabled),
            TestStep::Disable => self.changeable().map(|()| self.state = State::Disabled),
            TestStep::Schedule { days } => {
                let at_ms = self.now_ms + u64::try_from(*days).unwrap() * DAY_MS;
                self.changeable().map(|()| self.state = State::PendingDeletion { at_ms })
            }
            TestStep::Cancel => match self.state {
                State::PendingDeletion { .. } => {
                    self.state = State::Disabled;
                    Ok(())
                }
                State::Destroyed => Err("NotFoundException"),
                State::Enabled | State::Disabled => Err("KMSInvalidStateException"),
            },
            TestStep::Rotate => {
                self.usable()?;
                if self.on_demand == ON_DEMAND_ROTATIONS_MAX {
                    return Err("LimitExceededException");
                }
                self.on_demand += 1;
                self.versions += 1;
                Ok(())
            }
            TestStep::EnableRotation { days } => {
                self.usable()?;
                let days = u64::try_from(*days).unwrap();
                if self.rotation.is_none_or(|(every, _)| every != days) {
                    self.rotation = Some((days, self.now_ms + days * DAY_MS));
                }
                Ok(())
            }
            TestStep::DisableRotation => {
                self.usable()?;
                self.rotation = None;
                Ok(())
            }
            TestStep::Encrypt => self.usable(),
            TestStep::Decrypt(_) => match self.usable() {
                // The ciphertext of a destroyed key looks like any invalid ciphertext.
                Err("NotFoundException") => Err("InvalidCiphertextException"),
                result => result,
            },
            TestStep::AdvanceAllClocks { days } => {
                self.now_ms += days * DAY_MS;
                match (self.state, self.rotation) {
                    (State::PendingDeletion { at_ms }, _) if at_ms <= self.now_ms => {
                        self.state = State::Destroyed;
                    }
                    (State::Enabled, Some((days, next_ms))) if next_ms <= self.now_ms => {
                        self.versions += 1;
                        self.rotation = Some((days, self.now_ms + days * DAY_MS));
                    }
                    _ => {}
                }
                Ok(())
            }
            TestStep::AdvanceOneClock { .. } => self.apply(&TestStep::AdvanceAllClocks { days: 0 }),
        }
    }
}

/// Applies a step to the service.
fn apply(
    service: &mut Service,
    key: &str,
    ciphertexts: &mut Vec<Vec<u8>>,
    step: &TestStep,
) -> Result<(), String> {
    fn send(
        service: &mut Service,
        principal: &str,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> Result<Response, String> {
        service.call(principal, request).reply.map_err(|refusal| refusal.name().to_owned())
    }
    let key_id = key.to_owned();
    match step {
        TestStep::Enable => send(service, "ada", v1::EnableKeyRequest { key_id }),
        TestStep::Disable => send(service, "ada", v1::DisableKeyRequest { key_id }),
        TestStep::Schedule { days } => {
            let pending_window_in_days = Some(*days);
            send(service, "ada", v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days })
        }
        TestStep::Cancel => send(service, "ada", v1::CancelKeyDeletionRequest { key_id }),
        TestStep::Rotate => send(service, "ada", v1::RotateKeyOnDemandRequest { key_id }),
        TestStep::EnableRotation { days } => {
            let rotation_period_in_days = Some(*days);
            send(service, "ada", v1::EnableKeyRotationRequest { key_id, rotation_period_in_days })
        }
        TestStep::DisableRotation => send(service, "ada", v1::DisableKeyRotationRequest { key_id }),
        TestStep::Encrypt => {
            let plaintext = ciphertexts.len().to_string();
            let result = send(service, "uma", encrypt(key, plaintext.as_bytes()));
            if let Ok(Response::Encrypt(output)) = result {
                ciphertexts.push(output.ciphertext_blob);
                return Ok(());
            }
            result
        }
        TestStep::Decrypt(which) => {
            let number = which.index(ciphertexts.len());
            let result = send(service, "uma", decrypt(&ciphertexts[number]));
            if let Ok(Response::Decrypt(decrypted)) = &result {
                assert_eq!(decrypted.plaintext, number.to_string().into_bytes());
            }
            result
        }
        TestStep::AdvanceAllClocks { days } => {
            service.now_ms += days * DAY_MS;
            service.run_due_actions(service.now_ms);
            return Ok(());
        }
        TestStep::AdvanceOneClock { days } => {
            apply(service, key, ciphertexts, &TestStep::AdvanceAllClocks { days: 0 })?;
            let others_ms = service.now_ms;
            service.now_ms += days * DAY_MS;
            let done = service.run_due_actions(others_ms);
            service.now_ms = others_ms;
            assert!(done.is_empty(), "one clock is not enough");
            return Ok(());
        }
    }
    .map(drop)
}

/// Compares the visible state of the key with the model.
fn check(service: &mut Service, key: &str, model: &Model) {
    let describe = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
    let result = service.call("aud", describe).reply;
    if model.state == State::Destroyed {
        assert_eq!(result.unwrap_err().name(), "NotFoundException");
        assert!(service.due().is_empty());
        let tombstone = v1::GetKeyTombstoneRequest { key_id: key.to_owned() };
        service.call("aud", tombstone).reply.unwrap();
        let key_id = format!("arn:aws:kms:us:000000000001:key/{key}");
        let foreign = service.call("aud", v1::GetKeyTombstoneRequest { key_id }).reply;
        assert_eq!(foreign.unwrap_err().message(), "Invalid arn us");
        return;
    }
    let result = v1::DescribeKeyResponse::try_from(result.unwrap()).unwrap().key_metadata.unwrap();
    let (state, deletion_ms) = match model.state {
        State::Enabled => ("Enabled", None),
        State::Disabled => ("Disabled", None),
        State::PendingDeletion { at_ms } => ("PendingDeletion", Some(at_ms)),
        State::Destroyed => unreachable!(),
    };
    assert_eq!((result.key_state.as_str(), result.deletion_date_ms), (state, deletion_ms));
    assert_eq!((result.versions, result.enabled), (model.versions, state == "Enabled"));

    let status = v1::GetKeyRotationStatusRequest { key_id: key.to_owned() };
    let status = service.call("ada", status).reply.unwrap();
    let status = v1::GetKeyRotationStatusResponse::try_from(status).unwrap();
    let rotation = model.rotation.filter(|_| deletion_ms.is_none());
    assert_eq!(status.next_rotation_date_ms, rotation.map(|(_, next_ms)| next_ms));

    // A key has at most one scheduled action.
    let rotates = model.rotation.filter(|_| model.state == State::Enabled);
    let next = deletion_ms.or(rotates.map(|(_, next_ms)| next_ms));
    let due: Vec<u64> = service.due().iter().map(|due| due.due_at().unwrap().0).collect();
    assert_eq!(due, next.into_iter().collect::<Vec<_>>());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_key_does_what_the_model_does(steps in prop::collection::vec(step(), 1..60)) {
        let mut service = Service::new();
        let key = service.key("alias/life");
        let mut ciphertexts = vec![service.encrypt(&key, b"0")];
        let mut model = Model {
            now_ms: NOW_MS,
            state: State::Enabled,
            versions: 1,
            on_demand: 0,
            rotation: None,
        };
        for step in &steps {
            let expected = model.apply(step);
            let result = apply(&mut service, &key, &mut ciphertexts, step);
            prop_assert_eq!(result, expected.map_err(str::to_owned), "{:?}", step);
            check(&mut service, &key, &model);
        }
    }
}
