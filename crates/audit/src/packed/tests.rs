//! Compares the packing of texts with a plain model of the table in `text.rs`.

use std::net::SocketAddr;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::encoding::encode_varint;

use super::dictionary::{TEMPLATES, WORDS, find_word};
use super::notation::push_decimal;
use super::text::{TextReader, TextWriter};

const UUID: &str = "1234abcd-12ab-34cd-56ef-1234567890ab";

/// Packs texts with linear searches, and with the standard library's parsers and printers.
#[derive(Default)]
struct Model {
    remembered: Vec<String>,
    packed: Vec<u8>,
}

impl Model {
    fn write(&mut self, text: &str, is_gap: bool) {
        if let Some(position) = self.remembered.iter().take(32).position(|it| it == text) {
            return self.packed.push(64 + position as u8);
        }
        if let Some(position) = WORDS.iter().position(|it| *it == text) {
            return self.packed.push(128 + position as u8);
        }
        let template =
            (96_u8..).zip(TEMPLATES).find_map(|(code, it)| Some((code, gaps(it, text)?)));
        match template.filter(|_| !is_gap) {
            Some((code, gaps)) => {
                self.packed.push(code);
                for gap in gaps {
                    self.write(gap, true);
                }
            }
            None => self.packed.extend(plain(text)),
        }
        self.remembered.push(text.to_owned());
    }
}

fn gaps<'a>(template: &[&str], text: &'a str) -> Option<Vec<&'a str>> {
    let mut rest = text.strip_prefix(template[0])?;
    let mut gaps = Vec::new();
    for separator in &template[1..] {
        let (gap, after) = rest.split_at(rest.find(&separator[..1])?);
        gaps.push(gap);
        rest = after.strip_prefix(*separator)?;
    }
    gaps.push(rest);
    Some(gaps)
}

fn plain(text: &str) -> Vec<u8> {
    if let Some(uuid) = uuid_bytes(text) {
        return [vec![58], uuid].concat();
    }
    if let Some((uuid, digits)) = text.rsplit_once('-')
        && let Some(uuid) = uuid_bytes(uuid)
        && let Some(number) = digits.parse::<u16>().ok().filter(|it| it.to_string() == digits)
    {
        return [vec![61], uuid, number.to_be_bytes().to_vec()].concat();
    }
    if let Some(bytes) = hex_bytes(text).filter(|it| (2..=255).contains(&it.len())) {
        return [vec![57, bytes.len() as u8], bytes].concat();
    }
    if let Ok(address) = text.parse::<SocketAddr>()
        && SocketAddr::new(address.ip(), address.port()).to_string() == text
    {
        let port = address.port().to_be_bytes().to_vec();
        return match address {
            SocketAddr::V4(v4) => [vec![59], v4.ip().octets().to_vec(), port].concat(),
            SocketAddr::V6(v6) => [vec![60], v6.ip().octets().to_vec(), port].concat(),
        };
    }
    let mut packed: Vec<u8> = if text.len() < 56 { vec![] } else { vec![56] };
    encode_varint(text.len() as u64, &mut packed);
    packed.extend_from_slice(text.as_bytes());
    packed
}

fn hex_bytes(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok().filter(|bytes| hex::encode(bytes) == text)
}

fn uuid_bytes(text: &str) -> Option<Vec<u8>> {
    let has_groups = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    hex_bytes(&text.replace('-', "")).filter(|_| has_groups)
}

/// A text in one of the forms, or close to one.
fn piece() -> impl Strategy<Value = String> {
    let mut known = WORDS.to_vec();
    known.extend(TEMPLATES.iter().flat_map(|parts| parts.iter().copied()));
    let item_numbers = vec!["", "-", "-0", "-00", "-07", "-+7", "-7x", "-65535", "-65536", "7"];
    let near_misses =
        vec!["", "0A", "ä", "1.2.3.4:080", "01.2.3.4:80", "[::01]:1", "[fe80::1%2]:8"];
    let address = any::<SocketAddr>().prop_map(|it| SocketAddr::new(it.ip(), it.port()));
    let hex_len = prop::sample::select(vec![1_usize, 2, 3, 27, 28, 255, 256]);
    prop_oneof![
        prop::sample::select(known).prop_map(str::to_owned),
        prop::sample::select(near_misses).prop_map(str::to_owned),
        prop::sample::select(item_numbers).prop_map(|number| format!("{UUID}{number}")),
        any::<u16>().prop_map(|number| format!("{UUID}-{number}")),
        (0..UUID.len(), b' '..=b'~').prop_map(|(at, byte)| {
            format!("{}{}{}", &UUID[..at], char::from(byte), &UUID[at + 1..])
        }),
        (any::<u8>(), hex_len).prop_map(|(byte, len)| hex::encode(vec![byte; len])),
        address.prop_map(|address| address.to_string()),
    ]
}

fn text() -> impl Strategy<Value = String> {
    let template = (prop::sample::select(TEMPLATES.to_vec()), vec(piece(), 3));
    prop_oneof![
        vec(piece(), 1..3).prop_map(|pieces| pieces.concat()),
        template.prop_map(|(parts, gaps)| {
            parts
                .iter()
                .zip(&gaps)
                .flat_map(|(part, gap)| [*part, gap.as_str()])
                .collect::<String>()
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(7),
        ..ProptestConfig::with_cases(128)
    })]

    #[test]
    fn texts_are_packed_as_in_the_model_and_come_back(texts in vec(text(), 1..24)) {
        let mut model = Model::default();
        let mut writer = TextWriter::default();
        let mut packed = Vec::new();
        // The second round repeats remembered texts, and texts beyond the first 32.
        for text in texts.iter().chain(&texts) {
            model.write(text, false);
            writer.write(text.as_bytes(), &mut packed);
        }
        prop_assert_eq!(&packed, &model.packed);

        let mut reader = TextReader::new(0);
        let mut rest = &packed[..];
        for text in texts.iter().chain(&texts) {
            prop_assert_eq!(reader.read(&mut rest), Some(text.as_bytes()));
        }
        prop_assert!(rest.is_empty());
    }
}

#[test]
fn every_word_is_found_at_its_position() {
    for (position, word) in WORDS.iter().enumerate() {
        assert_eq!(find_word(word.as_bytes()), Some(position as u8), "{word}");
    }
    // The length and the outer letters of "Encrypt" lead to its slot.
    assert_eq!(find_word(b"Excerpt"), None);
    assert_eq!(find_word(b""), None);
}

#[test]
fn every_port_is_printed_as_by_the_standard_library() {
    for port in 0..=u16::MAX {
        let mut printed = Vec::new();
        push_decimal(port, &mut printed);
        assert_eq!(printed, port.to_string().into_bytes());
    }
}
