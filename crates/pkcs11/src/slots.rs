//! The slots and keys that agents have described, and the handles of their objects.
//!
//! Nothing is ever removed, so a slot's id always means the same label, and a handle always means
//! the key that the host has seen.

use conclave_pkcs11_wire::{Key, OBJECTS_MAX, Object, Slot};
use cryptoki_sys::{
    CK_OBJECT_HANDLE, CK_RV, CK_SLOT_ID, CKR_SLOT_ID_INVALID, CKR_TOKEN_NOT_PRESENT,
};

use crate::hashing;

#[derive(Default)]
pub(crate) struct Slots {
    /// A slot's id is the index of its token.
    tokens: Vec<Token>,
    /// Each key has [`OBJECTS_MAX`] handles, in this order.
    keys: Vec<KnownKey>,
}

pub(crate) struct Token {
    pub(crate) label: String,
    pub(crate) serial: [u8; 8],
}

struct KnownKey {
    slot: CK_SLOT_ID,
    key: Key,
    /// Whether a search finds the key. Its handles stay valid, and the agent decides on their use.
    is_present: bool,
}

impl Slots {
    /// Adopts a description. A slot that it lacks becomes empty.
    pub(crate) fn replace(&mut self, slots: Vec<Slot>) {
        for known in &mut self.keys {
            known.is_present = false;
        }
        for slot in &slots {
            if !self.tokens.iter().any(|token| token.label == slot.label) {
                self.tokens.push(Token { label: slot.label.clone(), serial: slot.serial });
            }
        }
        self.merge(slots);
    }

    /// Adopts the keys of the known slots. It empties no slot, because a host that has seen its
    /// token vanish during an outage may never look for it again.
    pub(crate) fn merge(&mut self, slots: Vec<Slot>) {
        for slot in slots {
            let index = self.tokens.iter().position(|token| token.label == slot.label);
            let Some(index) = index else { continue };
            for key in slot.keys {
                self.tokens[index].serial = slot.serial;
                self.insert(index as CK_SLOT_ID, hashing::add_mechanisms(key));
            }
        }
    }

    pub(crate) fn list(&self, only_with_token: bool) -> Vec<CK_SLOT_ID> {
        let all = 0..self.tokens.len() as CK_SLOT_ID;
        all.filter(|slot| !only_with_token || self.keys(*slot).is_ok()).collect()
    }

    /// The token that belongs in `slot`, even while it is absent.
    pub(crate) fn token(&self, slot: CK_SLOT_ID) -> Result<&Token, CK_RV> {
        let index = usize::try_from(slot).ok();
        index.and_then(|index| self.tokens.get(index)).ok_or(CKR_SLOT_ID_INVALID)
    }

    /// Fails for an empty slot.
    pub(crate) fn keys(&self, slot: CK_SLOT_ID) -> Result<Vec<&Key>, CK_RV> {
        self.token(slot)?;
        let present = self.keys.iter().filter(|known| known.slot == slot && known.is_present);
        let keys: Vec<_> = present.map(|known| &known.key).collect();
        if keys.is_empty() { Err(CKR_TOKEN_NOT_PRESENT) } else { Ok(keys) }
    }

    /// The objects that a search can find.
    pub(crate) fn objects(&self, slot: CK_SLOT_ID) -> Vec<(CK_OBJECT_HANDLE, &Object)> {
        let mut objects = Vec::new();
        for (index, known) in self.keys.iter().enumerate() {
            if known.slot == slot && known.is_present {
                let first = (index * OBJECTS_MAX + 1) as CK_OBJECT_HANDLE;
                objects.extend((first..).zip(&known.key.objects));
            }
        }
        objects
    }

    /// An object and its key. A handle of one token is invalid in another.
    pub(crate) fn object(
        &self,
        slot: CK_SLOT_ID,
        handle: CK_OBJECT_HANDLE,
    ) -> Option<(&Key, &Object)> {
        let position = usize::try_from(handle).ok()?.checked_sub(1)?;
        let known = self.keys.get(position / OBJECTS_MAX).filter(|known| known.slot == slot)?;
        Some((&known.key, known.key.objects.get(position % OBJECTS_MAX)?))
    }

    /// Hides an earlier key with the same label, whose alias has moved.
    fn insert(&mut self, slot: CK_SLOT_ID, key: Key) {
        for known in &mut self.keys {
            if known.slot == slot && known.key.name.label == key.name.label {
                known.is_present = false;
            }
        }
        let index =
            self.keys.iter().position(|known| known.slot == slot && known.key.name == key.name);
        let known = KnownKey { slot, key, is_present: true };
        match index {
            Some(index) => self.keys[index] = known,
            None => self.keys.push(known),
        }
    }
}

#[cfg(test)]
mod tests {
    use conclave_pkcs11_wire::KeyName;

    use super::*;

    fn filled(label: &str, id: u8) -> Slot {
        Slot::of_key(Key {
            name: KeyName { label: label.to_owned(), id: [id; 32] },
            key_bits: 256,
            output_len: 64,
            mechanism_flags: 0,
            mechanisms: Vec::new(),
            objects: vec![Object { attributes: Vec::new() }],
        })
    }

    fn empty(label: &str) -> Slot {
        Slot { keys: Vec::new(), ..filled(label, 0) }
    }

    #[test]
    fn a_late_key_fills_its_own_slot_and_a_merge_neither_adds_nor_empties_a_slot() {
        let mut slots = Slots::default();
        slots.replace(vec![empty("a"), filled("b", 2)]);
        assert_eq!(slots.list(false), [0, 1]);
        assert_eq!(slots.list(true), [1]);
        slots.merge(vec![filled("c", 3), filled("a", 1), empty("b")]);
        assert_eq!(slots.list(true), [0, 1]);
        assert_eq!([0, 1].map(|slot| slots.token(slot).unwrap().serial), [[1; 8], [2; 8]]);
        slots.replace(vec![filled("c", 3), filled("a", 1)]);
        assert_eq!(slots.list(true), [0, 2]);
    }

    #[test]
    fn a_handle_keeps_its_key_when_another_key_takes_the_label() {
        let mut slots = Slots::default();
        slots.replace(vec![filled("a", 1), filled("b", 2)]);
        let (old, _) = slots.objects(0)[0];
        slots.merge(vec![filled("a", 3)]);
        let [(new, _)] = slots.objects(0)[..] else { panic!("a search finds both keys") };
        assert_eq!([old, new].map(|handle| slots.object(0, handle).unwrap().0.name.id[0]), [1, 3]);
        assert!(slots.object(1, old).is_none());
    }
}
