//! The order of a search, and the marker of a page.

use std::cmp::Reverse;

use crate::engine::catalog::KeyOutline;
use crate::operations::prelude::*;

/// Room for the hex digits of the longest alias and of an id.
const MARKER_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SortField {
    Alias,
    Created,
    /// The order of the records, so a page need not examine all keys.
    Id,
}

impl AwsEnum for SortField {
    const ALL: &[Self] = &[Self::Alias, Self::Created, Self::Id];

    fn name(self) -> &'static str {
        match self {
            Self::Alias => "alias",
            Self::Created => "created",
            Self::Id => "id",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct KeyOrder {
    pub(super) field: SortField,
    pub(super) is_reversed: bool,
}

/// The place of a key in the order. It depends only on what the caller may read.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    rank: Rank,
    pub(super) id: KeyId,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Ascending(Vec<u8>),
    Descending(Reverse<Vec<u8>>),
    /// The key has no alias that the caller may read, or only its id counts.
    Unnamed,
    Undescribed,
}

impl KeyOrder {
    pub(super) fn parse(sort: &str, is_reversed: bool) -> Result<Self, Refusal> {
        let field = match sort {
            "" => SortField::Alias,
            name => SortField::parse("sort", name)?,
        };
        Ok(Self { field, is_reversed })
    }

    pub(super) fn is_by_id(self) -> bool {
        self.field == SortField::Id
    }

    /// The position of a key that the caller may not describe.
    pub(super) fn position_of_undescribed(self, id: KeyId) -> Position {
        Position { rank: if self.is_by_id() { Rank::Unnamed } else { Rank::Undescribed }, id }
    }

    /// The position of a key that the caller may describe.
    pub(super) fn position(self, key: &KeyOutline, may_list_aliases: bool) -> Position {
        let value = match self.field {
            SortField::Id => None,
            SortField::Created => Some(key.created_ms.to_be_bytes().to_vec()),
            SortField::Alias => {
                let first = key.aliases.first().filter(|_| may_list_aliases);
                first.map(|alias| alias.as_bytes().to_ascii_lowercase())
            }
        };
        Position { rank: value.map_or(Rank::Unnamed, |value| self.rank(value)), id: key.id }
    }

    /// The order, the kind of rank, the id and the sorted value, in hex.
    pub(super) fn to_marker(self, position: &Position) -> String {
        let (kind, value) = match &position.rank {
            Rank::Ascending(value) | Rank::Descending(Reverse(value)) => (0, value.as_slice()),
            Rank::Unnamed => (1, [].as_slice()),
            Rank::Undescribed => (2, [].as_slice()),
        };
        let head = [self.to_byte(), kind];
        hex::encode([head.as_slice(), position.id.bytes().as_slice(), value].concat())
    }

    /// The inverse of [`Self::to_marker`]. Refuses the marker of another order.
    pub(super) fn parse_marker(self, marker: &str) -> Option<Position> {
        if marker.len() > MARKER_BYTES_MAX {
            return None;
        }
        let bytes = hex::decode(marker).ok()?;
        let (&[order, kind], rest) = bytes.split_first_chunk::<2>()?;
        let (id, value) = rest.split_first_chunk::<16>()?;
        let rank = match (kind, value) {
            (0, value) => self.rank(value.to_vec()),
            (1, []) => Rank::Unnamed,
            (2, []) => Rank::Undescribed,
            _ => return None,
        };
        (order == self.to_byte()).then_some(Position { rank, id: KeyId::new(*id) })
    }

    fn rank(self, value: Vec<u8>) -> Rank {
        if self.is_reversed { Rank::Descending(Reverse(value)) } else { Rank::Ascending(value) }
    }

    fn to_byte(self) -> u8 {
        2 * (self.field as u8) + u8::from(self.is_reversed)
    }
}
