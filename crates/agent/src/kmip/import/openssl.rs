//! TLS through `openssl s_client`, for a server that shares no cipher suite with rustls.
//!
//! By default, `s_client` continues after a failed verification. So this module writes the whole
//! command line, and the user can add nothing to it.

use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt, Join, join};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;

use super::channel::{Channel, ExchangeResult, exchange_over};
use super::error::{ImportError, OpensslExit};

const OPTIONS: [&[&str]; 5] = [
    // Relay the bytes unchanged, and exit when the import does. The order matters.
    &["-quiet", "-no_ign_eof", "-nocommands"],
    // End the handshake if the verification fails.
    &["-verify", "1", "-verify_return_error", "-verify_quiet"],
    // A pinned certificate needs no host name.
    &["-dane_ee_no_namechecks"],
    // Allow no suite without a certificate or encryption, whatever openssl.cnf says.
    &["-cipher", "HIGH:!aNULL:!eNULL:!PSK:!SRP"],
    // Never prompt for a passphrase.
    &["-pass", "pass:"],
];
/// The fields of a TLSA record (RFC 6698) for the SHA-256 of the server's own certificate. Such a
/// record is how `s_client` pins a certificate; it then trusts no CA, and asks DNS for no record.
const PIN_PREFIX: &str = "3 0 1";
/// `s_client` requires a server name with a pin, and TLS allows no IP address as that name.
const NO_SERVER_NAME: &str = "kmip.invalid";
const STDERR_BYTES_MAX: usize = 2048;
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// A running `openssl s_client`.
pub(super) struct OpensslClient {
    /// Killed on drop.
    _child: Child,
    pipes: Join<ChildStdout, ChildStdin>,
    stderr: ChildStderr,
}

impl OpensslClient {
    /// `pins` has the fingerprints of the acceptable certificates. A failed handshake appears as
    /// the error of the first exchange.
    pub(super) fn start(
        address: &str,
        name: &ServerName<'_>,
        pins: &[String],
        cert: &Path,
        key: &Path,
    ) -> Result<Self, ImportError> {
        let name: &str = match name {
            ServerName::DnsName(name) => name.as_ref(),
            _ => NO_SERVER_NAME,
        };
        let mut command = Command::new("openssl");
        command.arg("s_client").args(OPTIONS.concat());
        command.args(["-connect", address, "-dane_tlsa_domain", name]);
        for pin in pins {
            command.arg("-dane_tlsa_rrdata").arg(format!("{PIN_PREFIX} {pin}"));
        }
        // `-cert` reads only the first certificate of a chain.
        command.arg("-cert").arg(cert).arg("-chainCAfile").arg(cert).arg("-key").arg(key);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().map_err(|error| {
            ImportError::Usage(format!(
                "cannot run openssl: {error}; --from-openssl requires OpenSSL 3 in PATH"
            ))
        })?;
        let stdin = child.stdin.take().expect("stdin is piped");
        let stdout = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");
        Ok(Self { _child: child, pipes: join(stdout, stdin), stderr })
    }

    async fn explain_exit(&mut self) -> io::Error {
        let mut bytes = vec![0; STDERR_BYTES_MAX];
        // The process has exited, so the pipe has the whole text.
        let text = match timeout(EXIT_TIMEOUT, self.stderr.read(&mut bytes)).await {
            Ok(Ok(len)) => String::from_utf8_lossy(&bytes[..len]).into_owned(),
            _ => "no readable message".to_owned(),
        };
        io::Error::other(OpensslExit(text.lines().collect::<Vec<_>>().join("; ")))
    }
}

impl Channel for OpensslClient {
    fn exchange<'a>(&'a mut self, request: &'a [u8]) -> BoxFuture<'a, ExchangeResult> {
        Box::pin(async move {
            let result = exchange_over(&mut self.pipes, request).await;
            let kind = result.as_ref().err().map(io::Error::kind);
            match kind {
                Some(io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe) => {
                    Err(self.explain_exit().await)
                }
                _ => result,
            }
        })
    }
}
