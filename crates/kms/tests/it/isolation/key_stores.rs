//! A key store for each account, all on one token, and random requests about them.

use conclave_kms::{Account, Refusal, Request};
use conclave_test_devices::{Devices, PIN};

use super::moves::Mover;
use super::*;

const SECRETS: [&str; 3] = ["default", "next", "own"];

impl Team {
    /// The name of the account's store.
    pub(super) fn store(self) -> String {
        format!("{}hsm", self.prefix.replace('.', "-"))
    }
}

/// Configures the stores, and gives each its own secrets.
pub(super) fn configure_stores(devices: &Devices) {
    let mut byte = 0;
    for team in [FIRST, PAY, SHOP] {
        let account = Account::from_stored(if team == FIRST { "" } else { team.id }).unwrap();
        devices.configure(&team.store(), account);
        for name in SECRETS {
            byte += 1;
            devices.add_secret(&format!("{}.{name}", team.store()), [byte; 32]);
        }
    }
}

/// The two requests that make a store usable.
pub(super) fn open_store(store: &str) -> [Result<Request, Refusal>; 2] {
    let create = v1::CreateCustomKeyStoreRequest {
        custom_key_store_name: store.to_owned(),
        key_store_password: PIN.to_owned(),
        ..Default::default()
    };
    let connect = v1::ConnectCustomKeyStoreRequest { custom_key_store_id: store.to_owned() };
    [create.try_into(), connect.try_into()]
}

impl Mover<'_> {
    /// A request about the store of either account, with a label of either account.
    pub(super) fn about_key_stores(&mut self) -> Result<Request, Refusal> {
        let custom_key_store_id = self.either().store();
        let label = format!("{}.{}", self.either().store(), self.pick(&SECRETS));
        let [create, connect] = open_store(&custom_key_store_id);
        match self.below(14) {
            0 => create,
            1..4 => connect,
            4 => v1::DisconnectCustomKeyStoreRequest { custom_key_store_id }.try_into(),
            5 => v1::DeleteCustomKeyStoreRequest { custom_key_store_id }.try_into(),
            6 => v1::DescribeCustomKeyStoresRequest::default().try_into(),
            7 => v1::DescribeCustomKeyStoresRequest { custom_key_store_id, ..Default::default() }
                .try_into(),
            8 | 9 => v1::UpdateCustomKeyStoreRequest {
                custom_key_store_id,
                hsm_key: label,
                ..Default::default()
            }
            .try_into(),
            choice => {
                let (origin, xks_key_id) = match choice {
                    10 | 11 => ("AWS_CLOUDHSM", String::new()),
                    _ => ("EXTERNAL_KEY_STORE", label),
                };
                v1::CreateKeyRequest {
                    origin: origin.to_owned(),
                    custom_key_store_id,
                    xks_key_id,
                    alias: self.pick(&["", "alias/a", "alias/b"]).to_owned(),
                    policy: self.key_policy(),
                    ..Default::default()
                }
                .try_into()
            }
        }
    }
}
