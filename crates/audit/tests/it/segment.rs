//! Segment files: golden bytes, torn writes and damage.

use crate::common;
use conclave_audit::segment::{
    FrameDamage, FrameError, HEADER_LEN, Header, HeaderError, MAX_PAYLOAD, Reader, append_frame,
    encode_frame, encode_header, parse_header,
};
use conclave_proto::audit::{ChainEntry, EncryptedEntry};

const HEADER: Header = Header { number: 1, first_index: 2, domain: common::DOMAIN };

#[test]
fn golden_bytes() {
    let header = concat!(
        "434f4e434c415641",
        "01",
        "0000000000000001",
        "0000000000000002",
        "7369787465656e206279746520696421",
        "f709e1a1"
    );
    assert_eq!(hex::encode(encode_header(&HEADER)), header);
    assert_eq!(parse_header(&hex::decode(header).unwrap()).unwrap(), HEADER);

    let chain_entry = ChainEntry {
        index: 2,
        time_ms: 3,
        session: 4,
        sequence: 5,
        log_index: 6,
        position: 7,
        entry: Some(EncryptedEntry { key: 1, commitment: vec![8; 32], ciphertext: vec![9] }),
        hash: vec![10; 32],
    };
    let frame = hex::encode(encode_frame(&chain_entry));
    let payload = format!(
        "080210031804200528063007{}{}{}4220{}",
        "3a27",
        "08011220",
        "08".repeat(32) + "1a0109",
        "0a".repeat(32)
    );
    assert_eq!(frame, format!("00000057{}{payload}", "be263124"));
    let mut buffer = vec![0xff];
    assert_eq!(append_frame(&chain_entry, &mut buffer), frame.len() / 2);
    assert_eq!(hex::encode(buffer), format!("ff{frame}"));
}

/// The file's bytes, and the offset at which each frame ends.
fn file(first: u64, count: u64) -> (Vec<u8>, Vec<u64>) {
    let mut bytes = encode_header(&Header { first_index: first, ..HEADER }).to_vec();
    let mut ends = Vec::new();
    for chain_entry in &common::chain_entries(first + count)[first as usize..] {
        bytes.extend_from_slice(&encode_frame(chain_entry));
        ends.push(bytes.len() as u64);
    }
    (bytes, ends)
}

fn read(bytes: &[u8]) -> Result<(Vec<ChainEntry>, Result<(), FrameError>), HeaderError> {
    let (_, mut reader) = Reader::open(bytes)?;
    let mut entries = Vec::new();
    Ok(loop {
        match reader.next_frame() {
            Ok(Some(frame)) => {
                assert_eq!(frame.end, reader.offset());
                entries.push(frame.chain_entry);
            }
            Ok(None) => break (entries, Ok(())),
            Err(error) => break (entries, Err(error)),
        }
    })
}

#[test]
fn reads_what_was_written_and_goes_on_as_the_file_grows() {
    let (bytes, ends) = file(2, 3);
    assert_eq!(read(&bytes).unwrap(), (common::chain_entries(5)[2..].to_vec(), Ok(())));
    let at = ends[0] as usize;
    let mut reader = Reader::resume(&bytes[at..ends[1] as usize], ends[0], 3);
    assert_eq!(reader.next_frame().unwrap().unwrap().end, ends[1]);
    assert_eq!(reader.next_frame().unwrap(), None);
}

/// A write interrupted at any byte is reported as torn, also if the file system pads with zeroes.
#[test]
fn every_cut_is_torn() {
    let (bytes, ends) = file(2, 3);
    let entries = common::chain_entries(5)[2..].to_vec();
    for cut in 0..bytes.len() {
        for zeroes in [0, 1, 7, 200] {
            let torn = [&bytes[..cut], &vec![0; zeroes]].concat();
            let whole = ends.iter().filter(|end| **end <= cut as u64).count();
            let read = match read(&torn) {
                Err(HeaderError::Torn) => {
                    assert!(torn.len() < HEADER_LEN || cut == 0);
                    continue;
                }
                // A partial header padded with zeroes. The replica decides, since only the replica
                // knows the durable position.
                Err(HeaderError::Magic | HeaderError::Checksum) => {
                    assert!(cut < HEADER_LEN && zeroes > 0);
                    continue;
                }
                Err(other) => panic!("{other}"),
                Ok(read) => read,
            };
            let offset = if whole == 0 { HEADER_LEN as u64 } else { ends[whole - 1] };
            if zeroes == 0 && cut as u64 == offset {
                assert_eq!(read, (entries[..whole].to_vec(), Ok(())));
            } else if torn != bytes[..torn.len().min(bytes.len())] {
                let error = FrameError::Torn { offset, index: 2 + whole as u64 };
                assert_eq!(read, (entries[..whole].to_vec(), Err(error)));
            }
        }
    }
}

/// In this tail, every third byte starts the length of a large frame, which a torn write cannot
/// cause. The reader reports damage quickly; checksumming every candidate would take minutes.
#[test]
fn an_end_full_of_false_lengths_is_damage_and_found_in_linear_time() {
    let (mut bytes, ends) = file(2, 3);
    bytes.extend([0xff, 0, 0].iter().cycle().take(64 << 20));
    let (entries, end) = read(&bytes).unwrap();
    assert_eq!(entries.len(), 3);
    assert!(
        matches!(end, Err(FrameError::Damage { offset, index: 5, .. }) if offset == ends[2]),
        "{end:?}"
    );
}

/// A flipped bit never yields wrong content, and counts as damage if a readable frame follows.
#[test]
fn every_bit_flip_is_found() {
    let (bytes, ends) = file(2, 3);
    let entries = common::chain_entries(5)[2..].to_vec();
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let Ok((read, end)) = read(&flipped) else {
            assert!(bit / 8 < HEADER_LEN);
            continue;
        };
        let hit = ends.iter().filter(|end| **end <= (bit / 8) as u64).count();
        let offset = if hit == 0 { HEADER_LEN as u64 } else { ends[hit - 1] };
        assert_eq!(read, entries[..hit], "bit {bit}");
        match end {
            Err(FrameError::Damage { offset: at, index, .. }) => {
                assert_eq!((at, index), (offset, 2 + hit as u64), "bit {bit}");
            }
            Err(FrameError::Torn { offset: at, .. }) => {
                assert!(hit == 2 && at == offset, "bit {bit}")
            }
            Ok(()) => panic!("bit {bit} went unnoticed"),
        }
    }
}

#[test]
fn whole_frames_in_the_wrong_place_are_damage() {
    let (bytes, ends) = file(2, 3);
    let (one, two) = (ends[0] as usize, ends[1] as usize);
    let dropped = [&bytes[..one], &bytes[two..]].concat();
    let damage = |index, found| FrameError::Damage {
        offset: ends[0],
        index,
        reason: FrameDamage::Index { found },
    };
    assert_eq!(read(&dropped).unwrap().1, Err(damage(3, 4)));
    let twice = [&bytes[..one], &bytes[HEADER_LEN..one]].concat();
    assert_eq!(read(&twice).unwrap().1, Err(damage(3, 2)));

    // Even with a valid checksum, the payload must be a canonical chain entry.
    let mut odd = encode_frame(&common::chain_entries(4)[3]);
    odd.extend_from_slice(&[0xa0, 0x06, 0x01]);
    let payload = odd.split_off(8);
    let frame = [
        &(payload.len() as u32).to_be_bytes()[..],
        &crc32c::crc32c(&payload).to_be_bytes(),
        &payload,
    ]
    .concat();
    let error = read(&[&bytes[..one], &frame].concat()).unwrap().1;
    assert_eq!(
        error,
        Err(FrameError::Damage { offset: ends[0], index: 3, reason: FrameDamage::InvalidPayload })
    );
}

#[test]
fn the_largest_entry_fits_a_frame() {
    let mut chain_entry = common::chain_entries(1).remove(0);
    let most = ChainEntry {
        time_ms: u64::MAX,
        session: u64::MAX,
        sequence: u64::MAX,
        log_index: u64::MAX,
        position: u32::MAX,
        ..chain_entry.clone()
    };
    let entry = chain_entry.entry.take().unwrap();
    let ciphertext = vec![1; conclave_audit::MAX_ENCRYPTED];
    let chain_entry =
        ChainEntry { entry: Some(EncryptedEntry { key: u32::MAX, ciphertext, ..entry }), ..most };
    let frame = encode_frame(&chain_entry);
    assert!(frame.len() <= MAX_PAYLOAD);
    let mut reader = Reader::resume(&frame, 0, 0);
    assert_eq!(reader.next_frame().unwrap().unwrap().chain_entry, chain_entry);
}

#[test]
fn other_files_are_refused() {
    let mut newer = encode_header(&HEADER);
    newer[8] = 2;
    let crc = crc32c::crc32c(&newer[..41]).to_be_bytes();
    newer[41..].copy_from_slice(&crc);
    assert_eq!(parse_header(&newer), Err(HeaderError::Format { found: 2 }));
    assert_eq!(parse_header(&[b'x'; 100]), Err(HeaderError::Magic));
    assert_eq!(parse_header(&[0; 100]), Err(HeaderError::Torn));
}
