//! Shortens the texts and lists of an entry, so that the entry's event fits a receiver's limit.
//!
//! Callers choose some of the texts. All texts get the same limit, so a long text cannot push the
//! principal, the action or the key out of the event.

use std::collections::BTreeSet;
use std::iter::successors;

use conclave_proto::audit::{Entry, Pair};

use crate::annotation::POLICY_TEXT_PREFIX;
use crate::entry::MAX_ITEMS;

/// Every name and every ARN of a key fits.
const TEXT_BYTES_MIN: usize = 256;

/// The limits of one attempt.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// For each text, with the escapes of JSON.
    text_bytes: usize,
    /// For each list.
    items: usize,
}

/// An entry within [`Limits`].
pub(super) struct ShortEntry {
    pub(super) entry: Entry,
    /// The members of the event that have lost a part.
    pub(super) members: BTreeSet<&'static str>,
}

impl Limits {
    pub(super) const NONE: Self = Self { text_bytes: usize::MAX, items: usize::MAX };

    /// Ever lower limits for an event of `event_bytes`. Lists lose items only after all texts are
    /// short.
    pub(super) fn descending(event_bytes: usize) -> impl Iterator<Item = Self> {
        let first = Self { text_bytes: (event_bytes / 2).max(TEXT_BYTES_MIN), items: MAX_ITEMS };
        successors(Some(first), |&Self { text_bytes, items }| match text_bytes > TEXT_BYTES_MIN {
            true => Some(Self { text_bytes: (text_bytes / 2).max(TEXT_BYTES_MIN), items }),
            false => (items > 1).then_some(Self { text_bytes, items: items / 2 }),
        })
    }

    /// Applies the limits to the fields that appear in an event.
    pub(super) fn apply(self, entry: &Entry) -> ShortEntry {
        let mut entry = entry.clone();
        let mut members = BTreeSet::new();
        let mut mark = |member, is_cut: bool| members.extend(is_cut.then_some(member));
        for (member, text) in [
            ("additionalEventData", &mut entry.node),
            ("additionalEventData", &mut entry.region),
            ("userIdentity", &mut entry.principal),
            ("userIdentity", &mut entry.access_key_id),
            ("userIdentity", &mut entry.certificate_serial),
            ("eventName", &mut entry.action),
            ("errorMessage", &mut entry.reason),
            ("requestID", &mut entry.request_id),
        ] {
            mark(member, self.cut_text(text));
        }
        for (member, texts) in [
            ("additionalEventData", &mut entry.decided_by),
            ("userIdentity", &mut entry.roles),
            ("resources", &mut entry.resources),
        ] {
            mark(member, self.cut_list(texts, |text| self.cut_text(text)));
        }
        for (member, pairs) in [
            ("userIdentity", &mut entry.temporary_roles),
            ("requestParameters", &mut entry.parameters),
            ("requestParameters", &mut entry.encryption_context),
        ] {
            mark(member, self.cut_list(pairs, |pair| self.cut_pair(pair)));
        }
        if let Some(approval) = &mut entry.approval {
            let signatures = &mut approval.signatures;
            let is_cut = self.cut_list(signatures, |signed| self.cut_text(&mut signed.approver));
            mark("additionalEventData", is_cut);
        }
        ShortEntry { entry, members }
    }

    /// Returns whether the list has changed.
    fn cut_list<T>(self, list: &mut Vec<T>, cut_item: impl Fn(&mut T) -> bool) -> bool {
        let mut is_cut = list.len() > self.items;
        list.truncate(self.items);
        for item in list {
            is_cut |= cut_item(item);
        }
        is_cut
    }

    fn cut_pair(self, pair: &mut Pair) -> bool {
        self.cut_text(&mut pair.name) | self.cut_text(&mut pair.value)
    }

    /// Ends a long text with its length, like a long text of an entry. Returns whether the text has
    /// changed.
    fn cut_text(self, text: &mut String) -> bool {
        if fitting_len(text, self.text_bytes) == text.len() {
            return false;
        }
        let note = format!("… ({} bytes)", text.len());
        text.truncate(fitting_len(text, self.text_bytes - note.len()));
        text.push_str(&note);
        true
    }
}

/// The entry without the white space between the tokens of its policies. `None` without policies.
pub(super) fn compact_policies(entry: &Entry) -> Option<Entry> {
    let is_policy = |pair: &Pair| pair.name.starts_with(POLICY_TEXT_PREFIX);
    let mut entry = entry.parameters.iter().any(is_policy).then(|| entry.clone())?;
    for policy in entry.parameters.iter_mut().filter(|pair| is_policy(pair)) {
        let (mut is_in_string, mut is_escaped) = (false, false);
        policy.value.retain(|character| {
            is_in_string ^= character == '"' && !is_escaped;
            is_escaped = character == '\\' && !is_escaped;
            is_in_string || !character.is_ascii_whitespace()
        });
    }
    Some(entry)
}

/// The length of the longest start of `text` that needs at most `json_bytes` in an event.
fn fitting_len(text: &str, json_bytes: usize) -> usize {
    let mut used = 0;
    for (at, character) in text.char_indices() {
        used += match character {
            '"' | '\\' | '\u{8}' | '\t' | '\n' | '\u{c}' | '\r' => 2,
            '\0'..' ' | '\u{85}' | '\u{2028}' | '\u{2029}' => 6,
            _ => character.len_utf8(),
        };
        if used > json_bytes {
            return at;
        }
    }
    text.len()
}
