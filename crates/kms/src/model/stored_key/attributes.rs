//! The attributes of a stored key. Their values mean something only to the client.

use conclave_proto::record::StoredKeyAttribute;

use crate::model::refusal::stored_key::StoredKeyRefusal;

/// The limit on the names and values of all attributes, with [`OVERHEAD_BYTES`] for each.
pub(crate) const ATTRIBUTES_BYTES_MAX: usize = 16 << 10;
/// Bounds the number of attributes, so that the record fits into a blob.
const OVERHEAD_BYTES: usize = 8;

/// Attributes, sorted by name and index. No pair of name and index occurs twice.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Attributes(Vec<StoredKeyAttribute>);

impl Attributes {
    /// `None` if a pair of name and index occurs twice.
    pub(crate) fn new(mut list: Vec<StoredKeyAttribute>) -> Option<Self> {
        list.sort_by(|a, b| place(a).cmp(&place(b)));
        list.windows(2).all(|pair| place(&pair[0]) != place(&pair[1])).then_some(Self(list))
    }

    pub(crate) fn to_vec(&self) -> Vec<StoredKeyAttribute> {
        self.0.clone()
    }

    /// The size that [`ATTRIBUTES_BYTES_MAX`] limits.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|it| it.name.len() + it.value.len() + OVERHEAD_BYTES).sum()
    }

    /// Whether an attribute has the name and the value of `wanted`, at any index.
    pub(crate) fn contains(&self, wanted: &StoredKeyAttribute) -> bool {
        self.named(&wanted.name).any(|it| it.value == wanted.value)
    }

    /// Adds the attribute under the lowest free index of its name, and returns that index.
    pub(crate) fn add(&mut self, attribute: &StoredKeyAttribute) -> Result<u32, StoredKeyRefusal> {
        let mut added = StoredKeyAttribute { index: 0, ..attribute.clone() };
        for taken in self.named(&attribute.name) {
            added.index += u32::from(taken.index == added.index);
        }
        let index = added.index;
        let position = self.0.partition_point(|it| place(it) < place(&added));
        self.0.insert(position, added);
        self.check_size().map(|()| index)
    }

    /// Like [`Self::add`], for a name that may occur only once.
    pub(crate) fn add_single(
        &mut self,
        attribute: &StoredKeyAttribute,
    ) -> Result<u32, StoredKeyRefusal> {
        if self.named(&attribute.name).next().is_some() {
            return Err(StoredKeyRefusal::AttributeExists { name: attribute.name.clone() });
        }
        self.add(attribute)
    }

    /// Replaces the value under the name and the index of `attribute`, and returns the index.
    pub(crate) fn modify(
        &mut self,
        attribute: &StoredKeyAttribute,
    ) -> Result<u32, StoredKeyRefusal> {
        let position = self.position_of(attribute)?;
        self.0[position].value.clone_from(&attribute.value);
        self.check_size().map(|()| attribute.index)
    }

    /// Deletes the attribute with the name and the index of `attribute`, and returns the index.
    pub(crate) fn delete(
        &mut self,
        attribute: &StoredKeyAttribute,
    ) -> Result<u32, StoredKeyRefusal> {
        let position = self.position_of(attribute)?;
        Ok(self.0.remove(position).index)
    }

    /// In the order of their indexes.
    fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a StoredKeyAttribute> {
        self.0.iter().filter(move |it| it.name == name)
    }

    fn position_of(&self, attribute: &StoredKeyAttribute) -> Result<usize, StoredKeyRefusal> {
        self.0.iter().position(|it| place(it) == place(attribute)).ok_or_else(|| {
            StoredKeyRefusal::UnknownAttribute {
                name: attribute.name.clone(),
                index: attribute.index,
            }
        })
    }

    fn check_size(&self) -> Result<(), StoredKeyRefusal> {
        match self.bytes() > ATTRIBUTES_BYTES_MAX {
            true => Err(StoredKeyRefusal::AttributeLimit { max: ATTRIBUTES_BYTES_MAX }),
            false => Ok(()),
        }
    }
}

fn place(attribute: &StoredKeyAttribute) -> (&str, u32) {
    (&attribute.name, attribute.index)
}
