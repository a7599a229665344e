//! The explanation of a denial across accounts has a *part* for each side with an obstacle.
//!
//! A part begins with the line `Account ID:`. An explanation escapes the line ends in the texts
//! that it quotes, so no policy and no request can forge that line.

const HEADING_START: &str = "Account ";
const HEADING_END: &str = ":";

/// The part with `text`, for the auditors of `account`. Line ends join the parts.
pub fn explanation_part(account: &str, text: &str) -> String {
    format!("{HEADING_START}{account}{HEADING_END}\n{text}")
}

/// Whether the explanation is about a shared key.
pub(super) fn has_parts(explanation: &str) -> bool {
    explanation.lines().next().and_then(heading_account).is_some()
}

/// The part of `account`, and a sentence in place of every other part.
pub(super) fn keep_part(explanation: &str, account: &str) -> String {
    let mut lines = Vec::new();
    let mut is_own = false;
    for line in explanation.lines() {
        match heading_account(line) {
            Some(named) if named == account => is_own = true,
            Some(named) => {
                is_own = false;
                lines.push(format!(
                    "A policy of the account {named} refuses the request. An auditor of that account can explain why."
                ));
            }
            None if is_own => lines.push(line.to_owned()),
            None => {}
        }
    }
    lines.join("\n")
}

fn heading_account(line: &str) -> Option<&str> {
    let account = line.strip_prefix(HEADING_START)?.strip_suffix(HEADING_END)?;
    account.bytes().all(|byte| byte.is_ascii_digit()).then_some(account)
}
