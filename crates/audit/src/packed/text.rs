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

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use super::dictionary::{Dictionary, GAPS_MAX, TEMPLATES, VERSION_WORDS, WORDS};
use super::notation::{
    UUID_TEXT_LEN, parse_hex_byte, parse_uuid, push_address, push_decimal, push_hex, push_uuid,
};
use crate::entry::MAX_ENTRY;
use crate::wire::{push_varint, take_varint};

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
/// The length of `[ffff:…:ffff]:65535`.
const ADDRESS_TEXT_MAX: usize = 47;

const _: () = assert!(TEMPLATES.len() <= (FIRST_WORD - FIRST_TEMPLATE) as usize);
const _: () = assert!(WORDS.len() + VERSION_WORDS.len() <= 256 - FIRST_WORD as usize);

/// Packs the texts of one entry.
#[derive(Default)]
pub(super) struct TextWriter<'a> {
    remembered: [&'a [u8]; REMEMBERED_MAX],
    count: usize,
    dictionary: Dictionary,
}

impl<'a> TextWriter<'a> {
    pub(super) fn new(dictionary: Dictionary) -> Self {
        Self { dictionary, ..Self::default() }
    }

    pub(super) fn write(&mut self, text: &'a [u8], out: &mut Vec<u8>) {
        if let Some(code) = self.known_code(text) {
            return out.push(code);
        }
        let mut templates = (FIRST_TEMPLATE..)
            .zip(TEMPLATES)
            .filter(|(_, it)| it[0].as_bytes().first() == text.first());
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

    /// The code of a word or a repetition. No text is both, because words are not remembered.
    fn known_code(&self, text: &[u8]) -> Option<u8> {
        if let Some(position) = self.dictionary.find(text) {
            return Some(FIRST_WORD + position);
        }
        let repeated = self.remembered[..self.count].iter().position(|earlier| *earlier == text);
        repeated.map(|n| FIRST_REPEAT + n as u8)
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

/// Writes a text that stands for itself, in the first form that fits.
fn write_plain(text: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    if write_id(text, out).is_some() || write_hex(text, out).is_some() {
        return;
    }
    out.truncate(start);
    if write_address(text, out).is_some() {
        return;
    }
    out.truncate(start);
    match u8::try_from(text.len()) {
        Ok(len @ ..LONG) => out.push(len),
        _ => {
            out.push(LONG);
            push_varint(text.len() as u64, out);
        }
    }
    out.extend_from_slice(text);
}

/// Writes a UUID or the id of a batch's item. Writes nothing for any other text.
fn write_id(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (uuid, rest) = text.split_at_checked(UUID_TEXT_LEN)?;
    let uuid = parse_uuid(uuid)?;
    let number: Option<u16> = match rest {
        [] => None,
        // The reader prints no sign and no leading zero.
        [b'-', b'0'] | [b'-', b'1'..=b'9', ..] => {
            Some(str::from_utf8(&rest[1..]).ok()?.parse().ok()?)
        }
        _ => return None,
    };
    out.push(if number.is_some() { ITEM_ID } else { UUID });
    out.extend_from_slice(&uuid);
    if let Some(number) = number {
        out.extend_from_slice(&number.to_be_bytes());
    }
    Some(())
}

/// Writes hex digits as bytes. After `None`, the caller must discard the output.
fn write_hex(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (pairs, []) = text.as_chunks::<2>() else { return None };
    let len = u8::try_from(pairs.len()).ok().filter(|len| *len >= 2)?;
    out.extend_from_slice(&[HEX, len]);
    for digits in pairs {
        out.push(parse_hex_byte(*digits)?);
    }
    Some(())
}

/// Writes an address, if the reader will print exactly `text` for it. After `None`, the caller must
/// discard the output.
fn write_address(text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let may_match = text.len() <= ADDRESS_TEXT_MAX && matches!(text, [b'0'..=b'9' | b'[', ..]);
    let parsed: SocketAddr = may_match.then(|| str::from_utf8(text).ok()?.parse().ok())??;
    let start = out.len();
    push_address(SocketAddr::new(parsed.ip(), parsed.port()), out);
    if out[start..] != *text {
        return None;
    }
    out.truncate(start);
    match parsed.ip() {
        IpAddr::V4(ip) => {
            out.push(IPV4);
            out.extend_from_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            out.push(IPV6);
            out.extend_from_slice(&ip.octets());
        }
    }
    out.extend_from_slice(&parsed.port().to_be_bytes());
    Some(())
}

/// Unpacks the texts of one entry.
pub(super) struct TextReader {
    /// The texts so far, except whole words and repetitions.
    texts: Vec<u8>,
    remembered: [Range<usize>; REMEMBERED_MAX],
    count: usize,
    total_len: usize,
}

impl TextReader {
    pub(super) fn new(capacity: usize) -> Self {
        let texts = Vec::with_capacity(capacity);
        Self { texts, remembered: Default::default(), count: 0, total_len: 0 }
    }

    /// The length of all texts that [`Self::read`] has returned.
    pub(super) fn total_len(&self) -> usize {
        self.total_len
    }

    /// Removes a text from `packed`. `None` if the text is malformed, or if the texts together
    /// exceed [`MAX_ENTRY`].
    pub(super) fn read(&mut self, packed: &mut &[u8]) -> Option<&[u8]> {
        let start = self.texts.len();
        let text = match *packed.split_off_first()? {
            code @ FIRST_WORD.. => word(code)?,
            code @ FIRST_REPEAT..FIRST_TEMPLATE => &self.texts[self.repetition(code)?],
            code @ FIRST_TEMPLATE..FIRST_WORD => {
                for part in *TEMPLATES.get(usize::from(code - FIRST_TEMPLATE))? {
                    self.texts.extend_from_slice(part.as_bytes());
                    self.read_gap(*packed.split_off_first()?, packed)?;
                }
                self.remember(start);
                &self.texts[start..]
            }
            code => {
                read_plain(code, packed, &mut self.texts)?;
                self.remember(start);
                &self.texts[start..]
            }
        };
        self.total_len += text.len();
        (self.total_len <= MAX_ENTRY).then_some(text)
    }

    fn read_gap(&mut self, code: u8, packed: &mut &[u8]) -> Option<()> {
        match code {
            FIRST_WORD.. => self.texts.extend_from_slice(word(code)?),
            FIRST_REPEAT..FIRST_TEMPLATE => {
                let earlier = self.repetition(code)?;
                self.texts.extend_from_within(earlier);
            }
            _ => {
                let start = self.texts.len();
                read_plain(code, packed, &mut self.texts)?;
                self.remember(start);
            }
        }
        Some(())
    }

    /// The place in `texts` of the text that `code` repeats.
    fn repetition(&self, code: u8) -> Option<Range<usize>> {
        self.remembered[..self.count].get(usize::from(code - FIRST_REPEAT)).cloned()
    }

    fn remember(&mut self, start: usize) {
        if let Some(free) = self.remembered.get_mut(self.count) {
            *free = start..self.texts.len();
            self.count += 1;
        }
    }
}

fn word(code: u8) -> Option<&'static [u8]> {
    let number = usize::from(code - FIRST_WORD);
    let word = WORDS.get(number).or_else(|| VERSION_WORDS.get(number - WORDS.len()))?;
    Some(word.as_bytes())
}

fn read_plain(code: u8, packed: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    match code {
        ..LONG => out.extend_from_slice(packed.split_off(..usize::from(code))?),
        LONG => {
            let len = usize::try_from(take_varint(packed)?).ok()?;
            out.extend_from_slice(packed.split_off(..len)?);
        }
        HEX => {
            let len = usize::from(*packed.split_off_first()?);
            push_hex(packed.split_off(..len)?, out);
        }
        UUID => push_uuid(&take_array(packed)?, out),
        ITEM_ID => {
            push_uuid(&take_array(packed)?, out);
            out.push(b'-');
            push_decimal(u16::from_be_bytes(take_array(packed)?), out);
        }
        IPV4 | IPV6 => {
            let ip = match code {
                IPV4 => IpAddr::from(take_array::<4>(packed)?),
                _ => IpAddr::from(take_array::<16>(packed)?),
            };
            let port = u16::from_be_bytes(take_array(packed)?);
            push_address(SocketAddr::new(ip, port), out);
        }
        _ => return None,
    }
    Some(())
}

fn take_array<const LEN: usize>(packed: &mut &[u8]) -> Option<[u8; LEN]> {
    packed.split_off(..LEN)?.try_into().ok()
}
