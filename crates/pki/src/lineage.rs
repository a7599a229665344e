//! The descent of a certificate, as its name and serial number tell it.
//!
//! A *family* is a certificate with all certificates that were renewed from it, and a *generation*
//! counts the renewals. The serial of a renewed certificate carries both, so a node finds the family
//! without an index, even after the domain has forgotten the certificate:
//!
//! ```text
//! family (7 bytes) | generation (3) | random (6) | check (4)
//! ```
//!
//! The check is a hash of the name and of the other bytes. Any other serial founds a family.

use aws_lc_rs::digest::{Context, SHA256};

const FAMILY_LABEL: &str = "conclave/certificate-family/v1";
const ENTRY_LABEL: &str = "conclave/certificate-entry/v1";
const SERIAL_LABEL: &str = "conclave/certificate-serial/v1";

const GENERATION_MAX: u32 = 0xff_ffff;

/// The place of a certificate in its family.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lineage {
    /// `client/NAME` or `node/NAME`.
    owner: String,
    family: [u8; 7],
    generation: u32,
    family_id: [u8; 16],
    entry_id: [u8; 16],
}

impl Lineage {
    /// `owner` is `client/NAME` or `node/NAME`, and `serial` has the form of [`parse_serial`].
    pub fn new(owner: &str, serial: &str) -> Self {
        let (family, generation) = read_serial(owner, serial).unwrap_or_else(|| {
            let mut family: [u8; 7] = hash(FAMILY_LABEL, owner, serial.as_bytes());
            // A serial is positive, and has no leading zero.
            family[0] = family[0] & 0x3f | 0x40;
            (family, 0)
        });
        Self {
            owner: owner.to_owned(),
            family,
            generation,
            family_id: hash(FAMILY_LABEL, owner, &family),
            entry_id: hash(ENTRY_LABEL, owner, serial.as_bytes()),
        }
    }

    /// The lineage of another serial under the same name.
    pub fn of_relative(&self, serial: &str) -> Self {
        Self::new(&self.owner, serial)
    }

    /// The id of the family's record.
    pub fn family_id(&self) -> [u8; 16] {
        self.family_id
    }

    /// The id of the certificate's entry in the inventory.
    pub fn entry_id(&self) -> [u8; 16] {
        self.entry_id
    }

    /// The number of renewals since the first certificate of the family.
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Whether the owner is a client, and not a node.
    pub fn is_of_client(&self) -> bool {
        self.owner.starts_with("client/")
    }

    /// Whether `other` is of this family and of a later generation. So are all descendants, but also
    /// the descendants of siblings.
    pub fn may_precede(&self, other: &Self) -> bool {
        self.family_id == other.family_id && self.generation < other.generation
    }

    /// The serial for a renewal. `None` after 16 million generations.
    pub fn next_serial(&self, random: [u8; 6]) -> Option<[u8; 20]> {
        let generation = Some(self.generation + 1).filter(|next| *next <= GENERATION_MAX)?;
        let body = [&self.family[..], &generation.to_be_bytes()[1..], &random].concat();
        let check: [u8; 4] = hash(SERIAL_LABEL, &self.owner, &body);
        [&body[..], &check].concat().try_into().ok()
    }
}

/// A serial that founds a family: it is positive, has no leading zero, and is too short for a renewal's.
pub fn founding_serial(mut random: [u8; 16]) -> [u8; 16] {
    random[0] = random[0] & 0x3f | 0x40;
    random
}

/// Reads a serial as people and tools write it, and returns lower-case hexadecimal without leading
/// zero bytes. `None` unless the number is positive and has at most 20 bytes.
pub fn parse_serial(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase().replace(':', "");
    let digits = text.trim_start_matches("serial=").trim_start_matches("0x");
    let digits = digits.trim_start_matches('0');
    let is_valid =
        (1..=40).contains(&digits.len()) && digits.bytes().all(|it| it.is_ascii_hexdigit());
    is_valid.then(|| "0".repeat(digits.len() % 2) + digits)
}

fn read_serial(owner: &str, serial: &str) -> Option<([u8; 7], u32)> {
    let mut bytes = [0; 20];
    hex::decode_to_slice(serial, &mut bytes).ok()?;
    let (body, check) = bytes.split_at(16);
    let generation = u32::from_be_bytes([0, body[7], body[8], body[9]]);
    (hash::<4>(SERIAL_LABEL, owner, body) == check).then_some((*body.first_chunk()?, generation))
}

fn hash<const N: usize>(label: &str, owner: &str, value: &[u8]) -> [u8; N] {
    let mut context = Context::new(&SHA256);
    for part in [label.as_bytes(), b"\0", owner.as_bytes(), b"\0", value] {
        context.update(part);
    }
    *context.finish().as_ref().first_chunk().expect("no caller takes more than 16 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renew(lineage: &Lineage) -> Lineage {
        lineage.of_relative(&hex::encode(lineage.next_serial([9; 6]).unwrap()))
    }

    #[test]
    fn a_renewal_stays_in_its_family() {
        let origin = Lineage::new("client/a", "01");
        let (child, grandchild) = (renew(&origin), renew(&renew(&origin)));
        assert!(origin.may_precede(&child) && child.may_precede(&grandchild));
        assert!(!child.may_precede(&origin) && !child.may_precede(&child));
        assert_ne!(origin.entry_id(), child.entry_id());

        let serial = hex::encode(origin.next_serial([9; 6]).unwrap());
        for stranger in ["client/b", "node/a"] {
            assert!(!origin.may_precede(&Lineage::new(stranger, &serial)));
        }
        assert!(!origin.of_relative("02").may_precede(&child));
    }

    /// Record ids and issued serials are stored. Python's hashlib has computed the values.
    #[test]
    fn golden_lineage() {
        let origin = Lineage::new("client/a", "01");
        assert_eq!(hex::encode(origin.family_id()), "b396790bfbb9b2dcbef782c3277201d2");
        assert_eq!(hex::encode(origin.entry_id()), "ed7101647dbf4a5328a2777568afc4e5");
        assert_eq!(
            hex::encode(origin.next_serial([9; 6]).unwrap()),
            "5cdb02b7d05c2f000001090909090909ab035da4"
        );
    }

    #[test]
    fn serials_are_read_as_tools_print_them() {
        for text in ["0a01", "A01", "0A:01", "00:0a:01", "0x0A01", "serial=0A01\r\n"] {
            assert_eq!(parse_serial(text).as_deref(), Some("0a01"), "{text}");
        }
        for text in ["", "00", "-1", "0g", "ä1", &"7f".repeat(21)] {
            assert_eq!(parse_serial(text), None, "{text}");
        }
    }
}
