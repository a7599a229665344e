//! Mutates valid inputs slightly, so most results get past a parser's first check. Proptest shrinks
//! failing inputs.

use proptest::prelude::*;
use proptest::sample::{Index, select};

/// Copying does not grow an input beyond this length.
const LENGTH_MAX: usize = 1 << 16;

#[derive(Clone, Debug)]
enum Mutation {
    Flip(Index, u8),
    Set(Index, u8),
    /// Writes a boundary value, big-endian, with the given width in bytes.
    Number(Index, u64, usize),
    /// Replaces a protobuf varint.
    Varint(Index, u64),
    Insert(Index, Vec<u8>),
    Remove(Index, Index),
    Truncate(Index),
    /// Copies a range to a position, overwriting (true) or inserting (false).
    Copy(Index, Index, Index, bool),
    /// Replaces the tail with the tail of a seed.
    Splice(Index, Index, Index),
}

/// Generates inputs by applying up to five mutations to a seed.
pub fn inputs(seeds: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let first = any::<Index>();
    (first, proptest::collection::vec(mutation(), 0..6)).prop_map(move |(first, mutations)| {
        let mut bytes = first.get(&seeds).clone();
        for mutation in &mutations {
            apply(&mut bytes, mutation, &seeds);
        }
        bytes
    })
}

fn mutation() -> impl Strategy<Value = Mutation> {
    let at = any::<Index>;
    let number = || {
        let edges: Vec<u64> = [0, 7, 8, 15, 16, 31, 32, 63, 64]
            .into_iter()
            .map(|bits| 1_u64.checked_shl(bits).unwrap_or(0))
            .flat_map(|power| [power.wrapping_sub(1), power, power.wrapping_add(1)])
            .collect();
        select(edges)
    };
    prop_oneof![
        (at(), 0..8_u8).prop_map(|(at, bit)| Mutation::Flip(at, bit)),
        (at(), any::<u8>()).prop_map(|(at, byte)| Mutation::Set(at, byte)),
        (at(), number(), select(vec![1, 2, 4, 8]))
            .prop_map(|(at, n, w)| Mutation::Number(at, n, w)),
        (at(), number()).prop_map(|(at, n)| Mutation::Varint(at, n)),
        (at(), proptest::collection::vec(any::<u8>(), 1..40))
            .prop_map(|(at, bytes)| Mutation::Insert(at, bytes)),
        (at(), at()).prop_map(|(from, to)| Mutation::Remove(from, to)),
        at().prop_map(Mutation::Truncate),
        (at(), at(), at(), any::<bool>())
            .prop_map(|(a, b, to, over)| Mutation::Copy(a, b, to, over)),
        (at(), at(), at()).prop_map(|(seed, from, at)| Mutation::Splice(seed, from, at)),
    ]
}

fn apply(bytes: &mut Vec<u8>, mutation: &Mutation, seeds: &[Vec<u8>]) {
    let length = bytes.len();
    let place = |at: &Index| at.index(length + 1);
    let range = |a: &Index, b: &Index| place(a).min(place(b))..place(a).max(place(b));
    match mutation {
        Mutation::Flip(at, bit) => {
            let at = place(at);
            bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << bit);
        }
        Mutation::Set(at, value) => overwrite(bytes, place(at), &[*value]),
        Mutation::Number(at, number, width) => {
            overwrite(bytes, place(at), &number.to_be_bytes()[8 - width..]);
        }
        Mutation::Varint(at, number) => {
            let at = place(at);
            let end = bytes[at..].iter().position(|byte| byte & 0x80 == 0);
            let end = end.map_or(bytes.len(), |length| at + length + 1);
            let mut varint = Vec::new();
            prost::encoding::encode_varint(*number, &mut varint);
            bytes.splice(at..end, varint);
        }
        Mutation::Insert(at, inserted) => {
            let at = place(at);
            bytes.splice(at..at, inserted.iter().copied());
        }
        Mutation::Remove(a, b) => {
            let range = range(a, b);
            bytes.drain(range);
        }
        Mutation::Truncate(at) => {
            let at = place(at);
            bytes.truncate(at);
        }
        Mutation::Copy(a, b, to, over) => {
            let (copy, to) = (bytes[range(a, b)].to_vec(), place(to));
            if *over {
                overwrite(bytes, to, &copy);
            } else if bytes.len() + copy.len() <= LENGTH_MAX {
                bytes.splice(to..to, copy);
            }
        }
        Mutation::Splice(seed, from, at) => {
            let other = seed.get(seeds);
            let from = from.index(other.len() + 1);
            let at = place(at);
            bytes.truncate(at);
            bytes.extend_from_slice(&other[from..]);
        }
    }
}

/// Overwrites the bytes from `at` on with `value`, without growing the input.
fn overwrite(bytes: &mut [u8], at: usize, value: &[u8]) {
    bytes.iter_mut().skip(at).zip(value).for_each(|(byte, value)| *byte = *value);
}
