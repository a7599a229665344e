//! Runs the system's `kubectl` and `helm`. Secrets travel only through their standard input.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::commands::cluster::machine::failed;
use crate::{error::CliError, output::printable};

/// The longest calls are the deletion of a pod and the verification of a backup.
const CALL_TIME_MAX: Duration = Duration::from_secs(300);

/// A namespace of one Kubernetes cluster. Each call names the context, which another shell may switch.
pub(super) struct Tools {
    pub(super) context: String,
    pub(super) namespace: String,
    /// Of the API server, such as `v1.34.3`.
    pub(super) version: String,
}

impl Tools {
    /// Uses kubectl's current context, and fails unless its API server answers.
    pub(super) async fn connect(namespace: &str) -> Result<Self, CliError> {
        let context = run(Command::new("kubectl").args(["config", "current-context"]), "").await?;
        let context = context.trim().to_owned();
        let mut tools = Self { context, namespace: namespace.to_owned(), version: String::new() };
        let version = tools.kubectl(&["get", "--raw=/version", "--request-timeout=20s"]).await?;
        tools.version = text(&parse_json(&version)?["gitVersion"]).to_owned();
        Ok(tools)
    }

    /// The flags that every call of kubectl has.
    pub(super) fn kubectl_flags(&self) -> [String; 2] {
        [format!("--context={}", self.context), format!("--namespace={}", self.namespace)]
    }

    pub(super) async fn kubectl(&self, words: &[&str]) -> Result<String, CliError> {
        run(Command::new("kubectl").args(self.kubectl_flags()).args(words), "").await
    }

    /// `words` name the kinds, and may select among their objects.
    pub(super) async fn list(&self, words: &[&str]) -> Result<Vec<Value>, CliError> {
        let list = self.kubectl(&[&["get", "--output=json"][..], words].concat()).await?;
        Ok(items(&parse_json(&list)?["items"]).to_vec())
    }

    /// Asks for a table, for which the API server sends no Secret's content.
    pub(super) async fn has(&self, kind: &str, name: &str) -> Result<bool, CliError> {
        let row = self.kubectl(&["get", kind, name, "--no-headers", "--ignore-not-found"]).await?;
        Ok(!row.trim().is_empty())
    }

    /// Fails if the object exists, and so never overwrites a Secret.
    pub(super) async fn create(&self, object: &Value) -> Result<(), CliError> {
        let mut command = Command::new("kubectl");
        command.args(self.kubectl_flags()).args(["create", "--filename=-"]);
        run(&mut command, &zeroize::Zeroizing::new(object.to_string())).await.map(drop)
    }

    /// Runs `conclave` in a pod.
    pub(super) async fn exec(&self, pod: &str, words: &[&str]) -> Result<String, CliError> {
        let exec = ["exec", pod, "--container=conclave", "--", "conclave"];
        let output = self.kubectl(&[&exec[..], words].concat()).await;
        output.map_err(|error| CliError::NotDone(format!("in the pod {pod}: {error}")))
    }

    /// A call of helm in this context and namespace, for [`run`].
    pub(super) fn helm(&self, words: &[&str]) -> Command {
        let mut command = Command::new("helm");
        command.args(words).args(["--kube-context", &self.context, "--namespace", &self.namespace]);
        command
    }
}

/// Returns the standard output. An error has the message of the program.
pub(super) async fn run(command: &mut Command, input: &str) -> Result<String, CliError> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| match error.kind() {
        ErrorKind::NotFound => CliError::Usage(format!("{program} is not on the PATH; install it")),
        _ => failed("run", Path::new(&program))(error),
    })?;
    let stdin = child.stdin.take();
    let writing = async move {
        if let Some(mut stdin) = stdin {
            // A program that has ended early tells the reason itself.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let both = futures::future::join(writing, child.wait_with_output());
    let Ok(((), output)) = tokio::time::timeout(CALL_TIME_MAX, both).await else {
        let seconds = CALL_TIME_MAX.as_secs();
        return Err(CliError::NotDone(format!("{program} has not ended within {seconds} s")));
    };
    let output = output.map_err(failed("run", Path::new(&program)))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
    let lines: Vec<_> = String::from_utf8_lossy(message).trim().lines().map(printable).collect();
    Err(CliError::NotDone(format!("{program}: {}", lines.join("\n  "))))
}

pub(super) fn parse_json(text: &str) -> Result<Value, CliError> {
    serde_json::from_str(text).map_err(not_json)
}

pub(super) fn not_json(error: serde_json::Error) -> CliError {
    CliError::NotDone(format!("kubectl or helm has printed unexpected JSON: {error}"))
}

/// Kubernetes omits empty texts.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Kubernetes omits empty lists.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// `Null` if there is no such object.
pub(super) fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    static ABSENT: Value = Value::Null;
    let found = objects.iter().find(|it| it["kind"] == kind && it["metadata"]["name"] == name);
    found.unwrap_or(&ABSENT)
}
