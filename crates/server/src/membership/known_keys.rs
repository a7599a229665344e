//! Lists the keys that a stolen node had, as far as a single reply has room.

use conclave_kms::KeyId;
use conclave_proto::v1::DealtOperatorShares;
use conclave_store::RecordId;
use prost::Message;

const LISTED_KEYS_MAX: usize = 100_000;
/// A client accepts 4 MiB.
const REPLY_BYTES_MAX: usize = 4_000_000;
/// An id with its field's tag and length.
const BYTES_PER_KEY: usize = 38;
/// A page holds the view of the records only briefly.
const KEYS_PER_PAGE: usize = 2_000;

/// `list` returns up to a number of keys after a record.
pub(super) async fn add_known_keys(
    dealt: &mut DealtOperatorShares,
    list: impl Fn(Option<RecordId>, usize) -> Vec<RecordId>,
) {
    let room = REPLY_BYTES_MAX.saturating_sub(dealt.encoded_len()) / BYTES_PER_KEY;
    let mut page = list(None, KEYS_PER_PAGE);
    while let Some(last) = page.last().copied() {
        for key in &page {
            match dealt.known_keys.len() < room.min(LISTED_KEYS_MAX) {
                true => dealt.known_keys.push(KeyId::new(*key.id()).to_string()),
                false => dealt.known_keys_left_out += 1,
            }
        }
        tokio::task::yield_now().await;
        page = list(Some(last), KEYS_PER_PAGE);
    }
    // An older client prints the list as if it were complete.
    if dealt.known_keys_left_out > 0 {
        let sentence = format!("and {} more: all keys of all accounts", dealt.known_keys_left_out);
        dealt.known_keys.push(sentence);
    }
}

#[cfg(test)]
mod tests {
    use conclave_store::Kind;

    use super::*;

    #[tokio::test]
    async fn the_reply_fits_a_client_and_counts_every_key() {
        let keys: Vec<_> =
            (0..120_000_u128).map(|id| RecordId::new(Kind::Key, id.to_be_bytes())).collect();
        let deleted_access_keys = vec!["p".repeat(64); 10_000];
        let mut dealt = DealtOperatorShares { deleted_access_keys, ..Default::default() };
        add_known_keys(&mut dealt, |after, limit| {
            let start = keys.partition_point(|key| Some(*key) <= after);
            keys[start..].iter().take(limit).copied().collect()
        })
        .await;
        assert!(dealt.encoded_len() < 4 << 20);
        assert!(dealt.known_keys.pop().unwrap().ends_with("all keys of all accounts"));
        assert_eq!(dealt.known_keys.len() as u64 + dealt.known_keys_left_out, 120_000);
    }
}
