//! The recent requests of an extractor, in about 11 bytes each. A busy leader has half a million.

use std::collections::VecDeque;

use prost::bytes::Buf;
use prost::encoding::{decode_varint, encode_varint};

use crate::repeats::Fingerprint;

/// Small allocations need no copy to grow, and return to the allocator as the queue shrinks.
const BLOCK_BYTES: usize = 16 << 10;
/// A digest and three varints.
const REQUEST_BYTES_MAX: usize = 8 + 3 * 10;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Request {
    pub(super) index: u64,
    pub(super) time_ms: u64,
    pub(super) fingerprint: Fingerprint,
}

/// Stores each request as its difference from the one before. Indexes must ascend.
#[derive(Default)]
pub(super) struct RequestQueue {
    blocks: VecDeque<Vec<u8>>,
    /// The start of the oldest request in the first block.
    offset: usize,
    last_popped: Request,
    last_pushed: Request,
    len: usize,
}

impl RequestQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, request: Request) {
        if self.len == 0 {
            *self = Self { last_popped: request, last_pushed: request, ..Self::default() };
        }
        let has_room = |block: &mut Vec<u8>| block.len() + REQUEST_BYTES_MAX <= BLOCK_BYTES;
        let mut block =
            self.blocks.pop_back_if(has_room).unwrap_or_else(|| Vec::with_capacity(BLOCK_BYTES));
        request.encode(&self.last_pushed, &mut block);
        self.blocks.push_back(block);
        self.last_pushed = request;
        self.len += 1;
    }

    pub(super) fn pop(&mut self) {
        let Some(block) = self.blocks.front() else { return };
        let mut rest = &block[self.offset..];
        self.last_popped = Request::decode(&self.last_popped, &mut rest);
        self.offset = block.len() - rest.len();
        self.len -= 1;
        if rest.is_empty() {
            self.blocks.pop_front();
            self.offset = 0;
        }
    }

    /// Oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = Request> {
        let mut blocks = self.blocks.iter();
        let mut rest = blocks.next().map(|first| &first[self.offset..]).unwrap_or_default();
        let mut request = self.last_popped;
        std::iter::from_fn(move || {
            if rest.is_empty() {
                rest = blocks.next()?;
            }
            request = Request::decode(&request, &mut rest);
            Some(request)
        })
    }
}

impl Request {
    fn encode(&self, previous: &Self, block: &mut Vec<u8>) {
        let Fingerprint { digest, time_ms: decided_ms, is_first } = self.fingerprint;
        block.extend(digest.to_be_bytes());
        encode_varint(self.index.wrapping_sub(previous.index) << 1 | u64::from(is_first), block);
        encode_varint(self.time_ms.wrapping_sub(previous.time_ms), block);
        // Decisions are not in the order of time, so the sign goes into the lowest bit.
        let step = decided_ms.wrapping_sub(previous.fingerprint.time_ms).cast_signed();
        encode_varint(((step << 1) ^ (step >> 63)).cast_unsigned(), block);
    }

    fn decode(previous: &Self, rest: &mut &[u8]) -> Self {
        let digest = rest.get_u64();
        let [index, time, decided] =
            [(); 3].map(|()| decode_varint(rest).expect("a block has whole requests"));
        let step = (decided >> 1) ^ (decided & 1).wrapping_neg();
        Self {
            index: previous.index.wrapping_add(index >> 1),
            time_ms: previous.time_ms.wrapping_add(time),
            fingerprint: Fingerprint {
                digest,
                time_ms: previous.fingerprint.time_ms.wrapping_add(step),
                is_first: index & 1 == 1,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_come_back_whole_and_take_under_twelve_bytes() {
        let mut queue = RequestQueue::default();
        let mut model = VecDeque::new();
        for number in 0..30_000_u64 {
            let digest = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let time_ms = if number % 1_000 == 7 { digest } else { 1_800_000_000_000 + number / 3 };
            let fingerprint =
                Fingerprint { digest, time_ms: time_ms - digest % 20, is_first: digest % 3 == 0 };
            let request = Request { index: (1 << 63) + 2 * number, time_ms, fingerprint };
            queue.push(request);
            model.push_back(request);
            if number < 5 || number % 4 == 0 {
                queue.pop();
                model.pop_front();
            }
        }
        assert_eq!(queue.len(), model.len());
        assert!(queue.iter().eq(model));
        assert!((queue.blocks.len() - 1) * BLOCK_BYTES < 12 * queue.len());
    }
}
