//! The strings of a packed entry. The first byte of a text, its *code*, tells the form.
//!
//! | code | the text is | the code is followed by |
//! |---|---|---|
//! | 0 to 55 | any bytes, as many as the code says | the bytes |
//! | 56 | any bytes | the length as a varint, and the bytes |
//! | 57 | lower-case hex digits | the number of bytes as a byte, and the bytes |
//! | 58 | a UUID | 16 bytes |
//! | 59, 60 | an IPv4 or IPv6 address with a port | 4 or 16 bytes, and 2 bytes |
//! | 61 | a UUID, a hyphen and a decimal number: the id of a batch's item | 16 bytes, and 2 bytes |
//! | 64 + n | the remembered text n of this entry | nothing |
//! | 96 + n | template n | a text for each gap, which is not a template |
//! | 128 + n | word n | nothing |
//!
//! An entry remembers its first 32 texts and gaps, in the order of their ends, except words and
//! repetitions. Only whole texts repeat. With matches of substrings, the length of a ciphertext would
//! let a caller guess a secret part of the entry letter by letter.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use prost::encoding::{decode_varint, encode_varint};

use super::dictionary::{GAPS_MAX, TEMPLATES, WORDS};
use crate::entry::MAX_ENTRY;

const LONG: u8 = 56;
const HEX: u8 = 57;
const UUID: u8 = 58;
const IPV4: u8 = 59;
const IPV6: u8 = 60;
const ITEM_ID: u8 = 61;
const FIRST_REPEAT: u8 = 64;
const FIRST_TEMPLATE: u8 = 96;
const FIRST_WORD: u8 = 128;

const REMEMBERED_MAX: usize = (FIRST_TEMPLATE - FIRST_REPEAT) as usize;
/// The bytes in each group of a UUID.
const UUID_GROUPS: [usize; 5] = [4, 2, 2, 2, 6];
const UUID_TEXT_LEN: usize = 36;
/// The length of `[ffff:…:ffff]:65535`.
const ADDRESS_TEXT_MAX: usize = 47;
const DIGITS: &[u8; 16] = b"0123456789abcdef";

const _: () = assert!(TEMPLATES.len() <= (FIRST_WORD - FIRST_TEMPLATE) as usize);
const _: () = assert!(WORDS.len() <= 256 - FIRST_WORD as usize);

/// Packs the texts of one entry.
#[derive(Default)]
pub(super) struct TextWriter<'a> {
    remembered: [&'a [u8]; REMEMBERED_MAX],
    count: usize,
}

impl<'a> TextWriter<'a> {
    pub(super) fn write(&mut self, text: &'a [u8], out: &mut Vec<u8>) {
        if let Some(code) = self.known_code(text) {
            return out.push(code);
        }
        let mut templates = (FIRST_TEMPLATE..).zip(TEMPLATES);
        match templates.find_map(|(code, it)| Some((code, it.len(), split_gaps(it, text)?))) {
            Some((code, count, gaps)) => {
                out.push(code);
                gaps[..count].iter().for_each(|gap| self.write_gap(gap, out));
            }
            None => write_plain(text, out),
        }
        self.remember(text);
    }

    fn write_gap(&mut self, text: &'a [u8], out: &mut Vec<u8>) {
        if let Some(code) = self.known_code(text) {
            return out.push(code);
        }
        write_plain(text, out);
        self.remember(text);
    }

    /// The code of a repetition or a word.
    fn known_code(&self, text: &[u8]) -> Option<u8> {
        let repeated = self.remembered[..self.count].iter().position(|earlier| *earlier == text);
        let word = || WORDS.iter().position(|word| word.as_bytes() == text);
        repeated.map(|n| FIRST_REPEAT + n as u8).or_else(|| word().map(|n| FIRST_WORD + n as u8))
    }

    fn remember(&mut self, text: &'a [u8]) {
        if let Some(free) = self.remembered.get_mut(self.count) {
            *free = text;
            self.count += 1;
        }
    }
}

/// The text after each part of `template`. `None` if `text` does not match the template.
fn split_gaps<'a>(template: &[&str], text: &'a [u8]) -> Option<[&'a [u8]; GAPS_MAX]> {
    let (prefix, separators) = template.split_first()?;
    let mut rest = text.strip_prefix(prefix.as_bytes())?;
    let mut gaps = [&text[..0]; GAPS_MAX];
    for (gap, separator) in gaps.iter_mut().zip(separators) {
        let separator = separator.as_bytes();
        let end = rest.iter().position(|byte| *byte == separator[0])?;
        *gap = &rest[..end];
        rest = rest[end..].strip_prefix(separator)?;
    }
    gaps[separators.len()] = rest;
    Some(gaps)
}

/// Writes a text that stands for itself.
fn write_plain(text: &[u8], out: &mut Vec<u8>) {
    if is_uuid(text) {
        out.push(UUID);
        push_uuid_bytes(text, out);
    } else if let Some((uuid, number)) = split_item_id(text) {
        out.push(ITEM_ID);
        push_uuid_bytes(uuid, out);
        out.extend(number.to_be_bytes());
    } else if (4..=510).contains(&text.len()) && is_hex(text) {
        out.extend([HEX, (text.len() / 2) as u8]);
        push_hex_bytes(text, out);
    } else if let Some(address) = parse_address(text) {
        match address.ip() {
            IpAddr::V4(ip) => out.extend([IPV4].into_iter().chain(ip.octets())),
            IpAddr::V6(ip) => out.extend([IPV6].into_iter().chain(ip.octets())),
        }
        out.extend(address.port().to_be_bytes());
    } else {
        match u8::try_from(text.len()) {
            Ok(len @ ..LONG) => out.push(len),
            _ => {
                out.push(LONG);
                encode_varint(text.len() as u64, out);
            }
        }
        out.extend_from_slice(text);
    }
}

fn is_hex(text: &[u8]) -> bool {
    text.len().is_multiple_of(2) && text.iter().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_uuid(text: &[u8]) -> bool {
    let groups = || text.split(|byte| *byte == b'-');
    text.len() == UUID_TEXT_LEN
        && groups().map(<[u8]>::len).eq(UUID_GROUPS.map(|bytes| 2 * bytes))
        && groups().all(is_hex)
}

/// The UUID and the number, if the reader will print exactly `text` for them.
fn split_item_id(text: &[u8]) -> Option<(&[u8], u16)> {
    let (uuid, rest) = text.split_at_checked(UUID_TEXT_LEN)?;
    let digits = rest.strip_prefix(b"-").filter(|it| matches!(it, [b'0'] | [b'1'..=b'9', ..]))?;
    let number = str::from_utf8(digits).ok()?.parse().ok()?;
    is_uuid(uuid).then_some((uuid, number))
}

/// `uuid` must pass [`is_uuid`].
fn push_uuid_bytes(uuid: &[u8], out: &mut Vec<u8>) {
    uuid.split(|byte| *byte == b'-').for_each(|group| push_hex_bytes(group, out));
}

/// `digits` must pass [`is_hex`].
fn push_hex_bytes(digits: &[u8], out: &mut Vec<u8>) {
    let value = |digit: u8| if digit <= b'9' { digit - b'0' } else { digit - b'a' + 10 };
    out.extend(digits.chunks_exact(2).map(|two| value(two[0]) << 4 | value(two[1])));
}

/// The address, if the reader will print exactly `text` for it.
fn parse_address(text: &[u8]) -> Option<SocketAddr> {
    let may_match = text.len() <= ADDRESS_TEXT_MAX && matches!(text, [b'0'..=b'9' | b'[', ..]);
    let parsed: SocketAddr = may_match.then(|| str::from_utf8(text).ok()?.parse().ok())??;
    let address = SocketAddr::new(parsed.ip(), parsed.port());
    (address.to_string().as_bytes() == text).then_some(address)
}

/// Unpacks the texts of one entry.
pub(super) struct TextReader {
    /// All texts so far.
    texts: Vec<u8>,
    remembered: Vec<Range<usize>>,
}

impl TextReader {
    pub(super) fn new(capacity: usize) -> Self {
        Self { texts: Vec::with_capacity(capacity), remembered: Vec::with_capacity(REMEMBERED_MAX) }
    }

    /// Removes a text from `packed`. `None` if the text is malformed.
    pub(super) fn read(&mut self, packed: &mut &[u8]) -> Option<&[u8]> {
        let start = self.texts.len();
        match *packed.split_off_first()? {
            code @ FIRST_TEMPLATE..FIRST_WORD => {
                for part in *TEMPLATES.get(usize::from(code - FIRST_TEMPLATE))? {
                    self.texts.extend_from_slice(part.as_bytes());
                    self.read_gap(*packed.split_off_first()?, packed)?;
                }
                self.remember(start);
            }
            code => self.read_gap(code, packed)?,
        }
        (self.texts.len() <= MAX_ENTRY).then(|| &self.texts[start..])
    }

    fn read_gap(&mut self, code: u8, packed: &mut &[u8]) -> Option<()> {
        match code {
            FIRST_WORD.. => {
                let word = WORDS.get(usize::from(code - FIRST_WORD))?;
                self.texts.extend_from_slice(word.as_bytes());
            }
            FIRST_REPEAT..FIRST_TEMPLATE => {
                let earlier = self.remembered.get(usize::from(code - FIRST_REPEAT))?;
                self.texts.extend_from_within(earlier.clone());
            }
            _ => {
                let start = self.texts.len();
                read_plain(code, packed, &mut self.texts)?;
                self.remember(start);
            }
        }
        Some(())
    }

    fn remember(&mut self, start: usize) {
        if self.remembered.len() < REMEMBERED_MAX {
            self.remembered.push(start..self.texts.len());
        }
    }
}

fn read_plain(code: u8, packed: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    match code {
        ..LONG => out.extend_from_slice(packed.split_off(..usize::from(code))?),
        LONG => {
            let len = usize::try_from(decode_varint(packed).ok()?).ok()?;
            out.extend_from_slice(packed.split_off(..len)?);
        }
        HEX => {
            let len = usize::from(*packed.split_off_first()?);
            push_hex_digits(packed.split_off(..len)?, out);
        }
        UUID | ITEM_ID => {
            for len in UUID_GROUPS {
                push_hex_digits(packed.split_off(..len)?, out);
                out.push(b'-');
            }
            match code {
                UUID => out.truncate(out.len() - 1),
                _ => write!(out, "{}", u16::from_be_bytes(take_array(packed)?)).ok()?,
            }
        }
        IPV4 | IPV6 => {
            let ip = match code {
                IPV4 => IpAddr::from(take_array::<4>(packed)?),
                _ => IpAddr::from(take_array::<16>(packed)?),
            };
            let port = u16::from_be_bytes(take_array(packed)?);
            write!(out, "{}", SocketAddr::new(ip, port)).ok()?;
        }
        _ => return None,
    }
    Some(())
}

fn push_hex_digits(bytes: &[u8], out: &mut Vec<u8>) {
    for byte in bytes {
        out.extend_from_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
}

fn take_array<const LEN: usize>(packed: &mut &[u8]) -> Option<[u8; LEN]> {
    packed.split_off(..LEN)?.try_into().ok()
}
