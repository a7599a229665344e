//! `conclave re-encrypt --lines`: streams a ciphertext on each line through batches.
//!
//! Line N of the output always belongs to line N of the input. A line that fails is copied
//! unchanged, and so are all lines after the cluster is lost. So the output can replace the input.

use std::collections::{BTreeMap, VecDeque};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use conclave_client::{BATCH_ITEMS_MAX, Client, ClientError, ItemRequest, ItemResponse};
use conclave_input::{Input, Limit, Lines};
use conclave_kms::ciphertext::line::{CiphertextLine, LINE_BYTES_MAX};
use conclave_proto::Exception;
use conclave_proto::v1::{DescribeKeyRequest, ReEncryptRequest};
use serde_json::json;

use super::source_key::{SourceKeys, own_key_of};
use crate::app::App;
use crate::app::progress::Progress;
use crate::error::CliError;
use crate::files::{self, AtomicFile};
use crate::output::{Format, stdout_for_json};

const LINE: Limit = Limit::new("a line with a ciphertext", LINE_BYTES_MAX)
    .with_hint("give one ciphertext on each line");
/// Bounds the lines in memory.
const CHUNK_BYTES_MAX: usize = 4 << 20;
/// The pause after throttled lines.
const THROTTLED_PAUSE: Duration = Duration::from_millis(100);

/// Re-encrypts each line with the key and the contexts of `template`. Without a destination key,
/// each line keeps its own.
pub(super) async fn run(
    app: &App,
    template: ReEncryptRequest,
    input: Option<&Path>,
    out: Option<&Path>,
) -> Result<(), CliError> {
    if out.is_none() && app.output() == Format::Json {
        let problem = "with --lines and JSON, standard output has the report; give --out";
        return Err(CliError::Usage(problem.to_owned()));
    }
    let client = app.client_without_request_id()?;
    let lines = Input::open_or_stdin(input)?.lines(LINE)?;
    // The other fields of a line may be confidential.
    let file = out.map(|path| AtomicFile::create(path, files::SECRET)).transpose()?;
    let job = Job {
        app,
        client: &client,
        template,
        source_keys: SourceKeys::default(),
        batch_len: BATCH_ITEMS_MAX,
        re_encrypted: 0,
        failed: 0,
        nulls: 0,
        skipped: 0,
        outage: None,
    };
    if app.has_session() {
        return job.run(lines, file).await;
    }
    app.with_reloads(|tls| Ok(client.replace_tls(tls)?), job.run(lines, file)).await?
}

/// A line that is not blank.
struct Line {
    /// Counted from 1.
    number: u64,
    blank_lines_before: u64,
    text: Vec<u8>,
}

/// The reason why a line stays unchanged.
struct LineFailure {
    name: String,
    message: String,
    request_id: Option<String>,
}

impl LineFailure {
    fn of_input(message: impl ToString) -> Self {
        Self { name: "InvalidLine".to_owned(), message: message.to_string(), request_id: None }
    }

    fn of_call(error: &ClientError) -> Self {
        let message = match error {
            ClientError::Refused(refusal) => refusal.message.clone(),
            other => other.to_string(),
        };
        let request_id = error.request_id().map(ToString::to_string);
        Self { name: error.name().to_owned(), message, request_id }
    }
}

/// The new ciphertext of a line, which is empty for a null. `None` if the cluster was lost before.
type LineResult = Option<Result<Vec<u8>, LineFailure>>;

struct Job<'a> {
    app: &'a App,
    client: &'a Client,
    template: ReEncryptRequest,
    /// Only of lines that move to the key of `template`.
    source_keys: SourceKeys,
    /// Follows the rate limit, so that few items are sent in vain.
    batch_len: usize,
    re_encrypted: u64,
    failed: u64,
    /// The rows without a value.
    nulls: u64,
    /// The lines that were left after the outage.
    skipped: u64,
    /// The first line without a decision, and the reason.
    outage: Option<(u64, String)>,
}

impl Job<'_> {
    async fn run(
        mut self,
        mut lines: Lines<'_>,
        mut file: Option<AtomicFile>,
    ) -> Result<(), CliError> {
        let mut progress = Progress::start();
        let mut write = |bytes: &[u8]| match &mut file {
            Some(file) => file.write(bytes),
            None => {
                let mut out = stdout_for_json();
                out.write_all(bytes).and_then(|()| out.flush()).map_err(CliError::Stdout)
            }
        };
        loop {
            let (chunk, blank_lines_at_end) = read_chunk(&mut lines)?;
            write(&self.convert_chunk(&chunk, &mut progress).await?)?;
            if let Some(count) = blank_lines_at_end {
                write(&blank_lines(count))?;
                break;
            }
        }
        drop(progress);
        file.map(AtomicFile::commit).transpose()?;
        self.report()
    }

    /// The output for `chunk`.
    async fn convert_chunk(
        &mut self,
        chunk: &[Line],
        progress: &mut Progress,
    ) -> Result<Vec<u8>, CliError> {
        let parsed: Vec<_> = chunk.iter().map(|line| CiphertextLine::parse(&line.text)).collect();
        let mut results: Vec<LineResult> = Vec::new();
        let mut waiting = VecDeque::new();
        for (index, line) in parsed.iter().enumerate() {
            let line = line.as_ref().map_err(LineFailure::of_input);
            match line.and_then(|line| line.as_ref().map(|it| self.request_for(it)).transpose()) {
                Ok(None) => results.push(Some(Ok(Vec::new()))),
                Ok(Some(request)) => {
                    self.warn_of_second_key(&request.ciphertext_blob);
                    waiting.push_back((index, request));
                    results.push(None);
                }
                Err(failure) => results.push(Some(Err(failure))),
            }
        }
        self.send(chunk, waiting, &mut results, progress).await;
        let is_refusal = |it: &LineResult| matches!(it, Some(Err(it)) if it.request_id.is_some());
        if !self.keeps_keys()
            && self.re_encrypted + self.failed == 0
            && results.iter().any(is_refusal)
        {
            self.check_destination().await?;
        }
        let mut output = Vec::new();
        for ((line, parsed), result) in chunk.iter().zip(parsed).zip(results) {
            output.extend(blank_lines(line.blank_lines_before));
            match (parsed, result) {
                (Ok(None), _) => self.nulls += 1,
                (Ok(Some(parsed)), Some(Ok(ciphertext))) => {
                    output.extend(parsed.with_ciphertext(&ciphertext).into_bytes());
                    continue;
                }
                (_, Some(Err(failure))) => self.report_failure(line.number, &failure)?,
                _ => self.skipped += 1,
            }
            output.extend(&line.text);
        }
        Ok(output)
    }

    fn keeps_keys(&self) -> bool {
        self.template.destination_key_id.is_empty()
    }

    /// Warns at once, so that the user can stop the command before its output replaces a file.
    fn warn_of_second_key(&mut self, ciphertext: &[u8]) {
        if !self.keeps_keys()
            && self.source_keys.add(ciphertext)
            && let Some(warning) = self.source_keys.warning(&self.template.destination_key_id)
        {
            self.app.print_warning(&format!("warning: {warning}"));
        }
    }

    /// Ends the run if no line can succeed. A caller who may not describe the key goes on.
    async fn check_destination(&self) -> Result<(), CliError> {
        let key_id = self.template.destination_key_id.clone();
        let request = DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() };
        let problem = match self.client.describe_key(request).await.map(|it| it.value.key_metadata)
        {
            Ok(Some(key)) if key.key_usage != "ENCRYPT_DECRYPT" => {
                format!("has the usage {}", key.key_usage)
            }
            Ok(Some(key)) if !key.enabled && key.key_state != "Updating" => {
                format!("has the state {}", key.key_state)
            }
            Err(error) if error.name() == Exception::NotFound.name() => "does not exist".to_owned(),
            _ => return Ok(()),
        };
        Err(CliError::Usage(format!("the new key {key_id} {problem}, so no line was re-encrypted")))
    }

    /// The pairs of a line belong to the old and to the new context, so the line stays true.
    fn request_for(&self, line: &CiphertextLine<'_>) -> Result<ReEncryptRequest, LineFailure> {
        if conclave_envelope::is_message(&line.ciphertext) {
            return Err(LineFailure::of_input(
                "the ciphertext is a message of the AWS Encryption SDK; decrypt it and encrypt it again, with that SDK or with `conclave decrypt` and `conclave encrypt`",
            ));
        }
        let mut request = self.template.clone();
        if self.keeps_keys() {
            request.destination_key_id =
                own_key_of(&line.ciphertext).map_err(LineFailure::of_input)?;
        }
        request.ciphertext_blob.clone_from(&line.ciphertext);
        add_pairs(&mut request.source_encryption_context, &line.context)?;
        add_pairs(&mut request.destination_encryption_context, &line.context)?;
        Ok(request)
    }

    /// Sends throttled items again, until the rate limit has admitted nothing for a whole timeout.
    async fn send(
        &mut self,
        chunk: &[Line],
        mut waiting: VecDeque<(usize, ReEncryptRequest)>,
        results: &mut [LineResult],
        progress: &mut Progress,
    ) {
        let mut last_admitted = Instant::now();
        while !waiting.is_empty() && self.outage.is_none() {
            let batch: Vec<_> = waiting.drain(..self.batch_len.min(waiting.len())).collect();
            let requests = batch.iter().map(|(_, it)| ItemRequest::ReEncrypt(it.clone()));
            let replies = self.client.batch(requests.collect()).await;
            let admitted = replies
                .iter()
                .filter(|it| !it.as_ref().is_err_and(ClientError::is_throttled))
                .count();
            let is_throttled = admitted < batch.len();
            if admitted > 0 {
                last_admitted = Instant::now();
            }
            let may_wait = last_admitted.elapsed() < self.client.timeout();
            for ((index, request), reply) in batch.into_iter().zip(replies) {
                match reply.map(|reply| reply.value) {
                    Ok(ItemResponse::ReEncrypt(response)) => {
                        self.re_encrypted += 1;
                        results[index] = Some(Ok(response.ciphertext_blob));
                    }
                    Ok(_) => unreachable!("the client checks the operation of each response"),
                    Err(error) if error.is_throttled() && may_wait => {
                        waiting.push_back((index, request));
                    }
                    Err(error) if error.is_throttled() || error.is_outage() => {
                        self.outage.get_or_insert((chunk[index].number, error.to_string()));
                    }
                    Err(error) => results[index] = Some(Err(LineFailure::of_call(&error))),
                }
            }
            progress
                .update(|| format!("{} re-encrypted, {} failed", self.re_encrypted, self.failed));
            let basis = if is_throttled { admitted } else { self.batch_len };
            self.batch_len = (2 * basis).clamp(1, BATCH_ITEMS_MAX);
            if is_throttled {
                tokio::time::sleep(THROTTLED_PAUSE).await;
            }
        }
        if let Some((first, _)) = &mut self.outage
            && let Some(index) = results.iter().position(Option::is_none)
        {
            *first = chunk[index].number.min(*first);
        }
    }

    fn report_failure(&mut self, line: u64, failure: &LineFailure) -> Result<(), CliError> {
        self.failed += 1;
        let LineFailure { name, message, request_id } = failure;
        if self.app.output() == Format::Json {
            let error = json!({ "name": name, "message": message, "request_id": request_id });
            return self.app.show(&json!({ "line": line, "error": error }), |_| Ok(()));
        }
        let separator = if message.is_empty() { "" } else { ": " };
        self.app.print_warning(&format!("line {line}: {name}{separator}{message}"));
        Ok(())
    }

    fn report(self) -> Result<(), CliError> {
        let warning = self.source_keys.warning(&self.template.destination_key_id);
        let Self { app, re_encrypted, failed, nulls, skipped, outage, .. } = self;
        let mut counts = json!({
            "re_encrypted": re_encrypted, "failed": failed, "skipped": skipped, "nulls": nulls,
        });
        if let Some(warning) = warning {
            counts["warning"] = json!(warning);
        }
        app.show(&counts, |_| Ok(()))?;
        let nulls = if nulls > 0 { format!(", {nulls} null") } else { String::new() };
        app.print_warning(&format!("{re_encrypted} re-encrypted, {failed} failed{nulls}"));
        match outage {
            Some((line, reason)) => Err(CliError::Unreachable(format!(
                "{skipped} ciphertexts, from line {line} on, are unchanged in the output, because the cluster stopped serving: {reason}. Repeating the command is safe"
            ))),
            None if failed > 0 => Err(CliError::NotDone(format!(
                "the output has the {failed} failed lines unchanged; unless their old key is already destroyed, keep it until they are re-encrypted too"
            ))),
            None => Ok(()),
        }
    }
}

/// The next lines. At the end of the input, also the number of blank lines after the last line.
fn read_chunk(lines: &mut Lines<'_>) -> Result<(Vec<Line>, Option<u64>), CliError> {
    let mut chunk = Vec::new();
    let mut bytes = 0;
    while chunk.len() < BATCH_ITEMS_MAX && bytes < CHUNK_BYTES_MAX as u64 {
        let before = lines.line_ends();
        let Some(text) = lines.next_line()?.map(<[u8]>::to_vec) else {
            return Ok((chunk, Some(lines.line_ends() - before)));
        };
        let number = lines.line_ends() + u64::from(!text.ends_with(b"\n"));
        let blank_lines_before = number - before - 1;
        bytes += text.len() as u64 + blank_lines_before;
        chunk.push(Line { number, blank_lines_before, text });
    }
    Ok((chunk, None))
}

fn blank_lines(count: u64) -> Vec<u8> {
    (0..count).map(|_| b'\n').collect()
}

fn add_pairs(
    context: &mut BTreeMap<String, String>,
    pairs: &BTreeMap<String, String>,
) -> Result<(), LineFailure> {
    for (name, value) in pairs {
        if context.insert(name.clone(), value.clone()).is_some_and(|given| given != *value) {
            return Err(LineFailure::of_input(
                "a pair of `context` has another value in --context or --to-context",
            ));
        }
    }
    Ok(())
}
