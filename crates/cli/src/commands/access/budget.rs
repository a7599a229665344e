//! Estimates the memory that a directory takes until its plan is printed, and refuses too much.
//!
//! The size of the files is no measure: a byte of TOML takes up to 600 bytes in the parser, and a
//! key of 8 bytes takes 4 KiB in a plan. `scripts/benchmarks/input-memory` tests the estimates.

use std::{collections::HashMap, path::Path, sync::Arc};

use conclave_analysis::access::{DeclaredRule, KeyTable, PrincipalTable, warnings_before_write};
use conclave_analysis::text::canonical;
use conclave_kms::any_environment;
use conclave_policy::{Policy, PolicyKind};
use toml_parser::{Source, lexer::TokenKind};

use crate::{error::CliError, files::directory::SPLIT_HINT, time::now_ms};

/// Leaves a sixth of 1 GiB to the program and its allocator.
const PLAN_MEMORY_BYTES_MAX: usize = 850 << 20;

/// A token and its event in the TOML parser, in lists that grow by doubling.
const TOKEN_BYTES: usize = 72;
/// A value in a parsed TOML table or array.
const VALUE_BYTES: usize = 200;
/// The first node of a map, which has room for 11 entries.
const TABLE_BYTES: usize = 1200;
/// A step of a plan, with its request, its diff and an obstacle.
const STEP_BYTES: usize = 1500;
/// A key in the manifest and in the model.
const KEY_BYTES: usize = 2800;
/// A tag, a claim or a name in a list.
const ITEM_BYTES: usize = 450;
/// A name or a description is in the manifest, the model, a request and a diff.
const TEXT_COPIES: usize = 4;

/// The estimate for the declarations of a directory so far.
pub(super) struct Budget<'a> {
    dir: &'a Path,
    bytes: usize,
    /// The bytes for each use of a policy, by its text.
    policy_uses: HashMap<Arc<str>, usize>,
}

impl<'a> Budget<'a> {
    pub(super) fn new(dir: &'a Path) -> Self {
        Self { dir, bytes: 0, policy_uses: HashMap::new() }
    }

    /// Call this before parsing the file. The parser's memory is free again before the next file.
    pub(super) fn add_file(&mut self, path: &Path, text: &str) -> Result<(), CliError> {
        check_memory(path, self.bytes.saturating_add(estimate_parser(text)))?;
        self.add(TEXT_COPIES * text.len())
    }

    pub(super) fn add_key(&mut self, key: &KeyTable) -> Result<(), CliError> {
        let tags = key.tags.iter().map(|(name, value)| ITEM_BYTES + name.len() + value.len());
        let mut creation = STEP_BYTES + 2 * key.description.len() + tags.sum::<usize>();
        if let Some(text) = &key.policy_text {
            // Keys share a parsed policy.
            if !self.policy_uses.contains_key(text) {
                self.add(estimate_parsed_policy(text))?;
            }
            creation += self.estimate_policy_use(text, PolicyKind::Key);
        }
        self.add(creation.saturating_mul(1 + key.replicas.len()))?;
        let further_steps = key.aliases.len() + usize::from(key.rotation_days.is_some());
        self.add(KEY_BYTES + STEP_BYTES * further_steps)
    }

    /// The tables of a file's roles all stay in memory while the first of them get their policies.
    pub(super) fn add_role_tables(&mut self, count: usize) -> Result<(), CliError> {
        self.add(2 * ITEM_BYTES * count)
    }

    /// Each role has its own parsed policy, and the approvers of each trust get the text.
    pub(super) fn add_role_policy(
        &mut self,
        text: &Arc<str>,
        trusts: usize,
    ) -> Result<(), CliError> {
        let used = self.estimate_policy_use(text, PolicyKind::Identity);
        self.add(used + estimate_parsed_policy(text) + 2 * trusts * (TABLE_BYTES + text.len()))
    }

    pub(super) fn add_role(&mut self, trusts: usize, claims: usize) -> Result<(), CliError> {
        self.add(STEP_BYTES * (1 + 3 * trusts) + ITEM_BYTES * claims)
    }

    pub(super) fn add_principal(&mut self, principal: &PrincipalTable) -> Result<(), CliError> {
        let PrincipalTable { roles, tags } = principal;
        let maps = usize::from(!tags.is_empty());
        self.add(STEP_BYTES + TABLE_BYTES * maps + ITEM_BYTES * (roles.len() + tags.len()))
    }

    pub(super) fn add_rule(&mut self, rule: &DeclaredRule) -> Result<(), CliError> {
        self.add(STEP_BYTES + ITEM_BYTES * (rule.keys.len() + rule.except.len()))
    }

    fn add(&mut self, bytes: usize) -> Result<(), CliError> {
        self.bytes = self.bytes.saturating_add(bytes);
        check_memory(self.dir, self.bytes)
    }

    /// The text in the model and in a request, its diff, and its warnings.
    fn estimate_policy_use(&mut self, text: &Arc<str>, kind: PolicyKind) -> usize {
        *self.policy_uses.entry(Arc::clone(text)).or_insert_with(|| {
            let warnings = Policy::parse(text, kind)
                .map(|policy| warnings_before_write(&policy, &any_environment(now_ms())))
                .unwrap_or_default();
            let warned: usize = warnings.iter().map(|warning| ITEM_BYTES + warning.len()).sum();
            2 * text.len() + canonical(text).len() * 5 / 4 + warned
        })
    }
}

/// A statement, a value and a wildcard each become a structure with allocations of its own.
fn estimate_parsed_policy(text: &str) -> usize {
    let estimate = |byte: u8| -> usize {
        match byte {
            b'{' => 1000,
            b',' => 320,
            b'*' | b'?' | b'$' => 100,
            _ => 4,
        }
    };
    text.bytes().map(estimate).sum()
}

/// The memory in which `toml` parses a text, valid or not. Allocates nothing.
fn estimate_parser(text: &str) -> usize {
    let mut bytes = 0_usize;
    let mut open_braces = 0_usize;
    let mut is_line_start = true;
    // The text from the start of the last header, and of the last other line below that header.
    let mut last_header = "";
    let mut last_line = "";
    // Up to this offset, the line repeats the path of an earlier line, whose tables exist.
    let mut repeated_end = 0;
    for token in Source::new(text).lex() {
        let kind = token.kind();
        let start = token.span().start();
        let is_blank =
            matches!(kind, TokenKind::Whitespace | TokenKind::Comment | TokenKind::Newline);
        let is_header = is_line_start && kind == TokenKind::LeftSquareBracket;
        if is_line_start && !is_blank {
            let line = &text[start..];
            let earlier = if is_header { last_header } else { last_line };
            repeated_end = start + common_path_len(earlier, line);
            last_header = if is_header { line } else { last_header };
            last_line = if is_header { "" } else { line };
            is_line_start = false;
        }
        match kind {
            TokenKind::Newline => is_line_start = open_braces == 0,
            TokenKind::LeftCurlyBracket => open_braces += 1,
            TokenKind::RightCurlyBracket => open_braces = open_braces.saturating_sub(1),
            _ => {}
        }
        let built = match kind {
            TokenKind::LeftSquareBracket if is_header => TABLE_BYTES,
            TokenKind::LeftCurlyBracket => TABLE_BYTES,
            TokenKind::Dot if start >= repeated_end => TABLE_BYTES,
            TokenKind::LeftSquareBracket | TokenKind::Equals | TokenKind::Comma => VALUE_BYTES,
            _ => 0,
        };
        bytes = bytes.saturating_add(TOKEN_BYTES + built);
    }
    bytes
}

fn check_memory(path: &Path, bytes: usize) -> Result<(), CliError> {
    if bytes <= PLAN_MEMORY_BYTES_MAX {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "{}: its plan would need more than {} MiB of memory; {SPLIT_HINT}",
        path.display(),
        PLAN_MEMORY_BYTES_MAX >> 20
    )))
}

/// The length of the common start of two lines, before any value.
fn common_path_len(first: &str, second: &str) -> usize {
    let pairs = first.bytes().zip(second.bytes());
    pairs.take_while(|(one, other)| one == other && !b"={\n".contains(one)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_counts_only_in_the_line_that_creates_it() {
        let is_new = |before: &str, line: &str| {
            estimate_parser(&format!("{before}\n{line}")) - estimate_parser(before)
                > 2 * TABLE_BYTES
        };
        assert!(!is_new("[keys.a]\nx = 1", "[keys.b]"));
        assert!(!is_new("keys.a.x = 1", "keys.a.y = 1"));
        assert!(!is_new("", "x = \"a.b.c.d\" # a.b.c.d"));
        assert!(is_new("a.b.c = 1", "x.b.c = 1"));
        assert!(is_new("a.b.c = 1\n[x]", "a.b.c = 1"));
        assert!(is_new("x = [{\na.b.c = 1 }, {", "a.b.c = 1 }]"));
    }

    #[test]
    fn a_hundred_thousand_keys_fit_and_twice_as_many_do_not() {
        let table = "[keys.customer-1]\ntags = { team = \"pay\" }\nrotation_days = 365\naliases = [\"tenant-1\"]\n";
        let text = table.repeat(100_000);
        let key = KeyTable {
            tags: [("team".to_owned(), "pay".to_owned())].into(),
            rotation_days: Some(365),
            aliases: vec!["alias/tenant-1".to_owned()],
            ..KeyTable::default()
        };
        let mut budget = Budget::new(Path::new("access"));
        budget.add_file(Path::new("access/keys.toml"), &text).unwrap();
        (0..100_000).try_for_each(|_| budget.add_key(&key)).unwrap();
        let error = (0..100_000).try_for_each(|_| budget.add_key(&key)).unwrap_err();
        assert!(error.to_string().contains("plan would need more than 850 MiB"), "{error}");
        assert!(error.to_string().contains("split the directory"), "{error}");
        assert!(error.to_string().contains("without --prune"), "{error}");
    }
}
