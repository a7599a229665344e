//! The key store of `conclave dev --key-store`: one SoftHSM token that all nodes share.

use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_analysis::key_stores::origin_in_store;
use conclave_client::Client;
use conclave_input::{PIN_FILE, read_text};
use conclave_proto::v1;

use super::softhsm::SoftHsm;
use crate::error::CliError;

const NAME: &str = "main";
const TOKEN_LABEL: &str = "key-store";
const EXAMPLE_ALIAS: &str = "alias/hsm-example";

/// A token with the store's default secret.
pub(super) struct DevKeyStore {
    /// Puts further tokens where the store's users see them too.
    pub(super) softhsm: SoftHsm,
    /// The value of `SOFTHSM2_CONF` for a process that uses the token.
    pub(super) softhsm2_conf: PathBuf,
    pin_file: PathBuf,
}

impl DevKeyStore {
    /// Creates the token and the secret below `domain_dir`, as an HSM's administrator would.
    pub(super) fn create(softhsm: &SoftHsm, domain_dir: &Path) -> Result<Self, CliError> {
        let dir = domain_dir.join("key-store");
        let softhsm = SoftHsm { shared_tokens: Some(dir.join("tokens")), ..softhsm.clone() };
        let token = softhsm.create_token(&dir, TOKEN_LABEL)?;
        // SoftHSM takes its directory only from the environment, so this needs another process.
        let mut command = Command::new(std::env::current_exe().map_err(CliError::Runtime)?);
        command.args(["hsm", "create-key", "--token-label", TOKEN_LABEL]);
        command.args(["--label", &format!("{NAME}.default")]);
        command.arg("--module").arg(&softhsm.module).arg("--pin-file").arg(&token.pin_file);
        let output = command.env("SOFTHSM2_CONF", &token.softhsm2_conf).output();
        let output = output.map_err(CliError::Runtime)?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            let problem = format!("cannot create the key store's secret: {}", message.trim());
            return Err(CliError::NotDone(problem));
        }
        Ok(Self { softhsm, softhsm2_conf: token.softhsm2_conf, pin_file: token.pin_file })
    }

    /// The section for the configuration of each node.
    pub(super) fn section(&self) -> String {
        let module = &self.softhsm.module;
        format!("[key_stores.{NAME}]\nmodule = {module:?}\ntoken_label = {TOKEN_LABEL:?}\n")
    }

    /// Connects the store, and creates a key in it. `client` is of a key administrator.
    pub(super) async fn connect(&self, client: &Client) -> Result<(), CliError> {
        let request = v1::CreateCustomKeyStoreRequest {
            custom_key_store_name: NAME.to_owned(),
            key_store_password: read_text(&self.pin_file, PIN_FILE)?.trim_end().to_owned(),
            ..Default::default()
        };
        client.create_custom_key_store(request).await?;
        let request = v1::ConnectCustomKeyStoreRequest { custom_key_store_id: NAME.to_owned() };
        client.connect_custom_key_store(request).await?;
        let request = v1::CreateKeyRequest {
            alias: EXAMPLE_ALIAS.to_owned(),
            description: "Needs the SoftHSM token of conclave dev".to_owned(),
            origin: origin_in_store(false).to_owned(),
            custom_key_store_id: NAME.to_owned(),
            ..Default::default()
        };
        client.create_key(request).await?;
        Ok(())
    }

    /// A sentence for the person at the terminal.
    pub(super) fn describe(&self) -> String {
        format!(
            "The key store {NAME} has the key {EXAMPLE_ALIAS}. Its token is: --module {} --token-label {TOKEN_LABEL} --pin-file {}",
            self.softhsm.module.display(),
            self.pin_file.display()
        )
    }
}
