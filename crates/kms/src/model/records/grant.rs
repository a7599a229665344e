//! The record of a grant, a child of the key's record.

use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_seal::SecretFree;
use prost::Message;

use super::encoding::{RecordError, decode_key_id, stored_tags, tag_pairs};
use crate::model::aws_enum::AwsEnum;
use crate::model::grant::{GrantId, GrantOperation, GrantOperations};
use crate::model::key_ref::KeyId;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GrantRecord {
    pub(crate) id: GrantId,
    /// The id of a migrated grant in format 1.
    pub(crate) former_id: Option<GrantId>,
    pub(crate) key: KeyId,
    pub(crate) name: Option<String>,
    /// An ARN.
    pub(crate) grantee: String,
    /// An ARN.
    pub(crate) retiring: Option<String>,
    pub(crate) operations: GrantOperations,
    /// Sorted pairs. Empty means no constraint.
    pub(crate) context_equals: Vec<(String, String)>,
    /// Sorted pairs. Empty means no constraint.
    pub(crate) context_subset: Vec<(String, String)>,
    /// The ARN of the grant's creator.
    pub(crate) issuer: String,
    pub(crate) created_ms: u64,
}

impl GrantRecord {
    pub(crate) fn decode(plaintext: &Secret) -> Result<Self, RecordError> {
        let stored = record::Grant::from_plaintext(plaintext)?;
        let id = stored.id.as_slice().try_into().map_err(|_| RecordError::Id)?;
        let former_id =
            (!stored.former_id.is_empty()).then(|| stored.former_id.as_slice().try_into());
        let former_id = former_id.transpose().map_err(|_| RecordError::Id)?;
        let operation = |name: &String| {
            let known = GrantOperation::ALL.iter().copied().find(|known| known.name() == name);
            known.ok_or_else(|| RecordError::GrantOperation { found: name.clone() })
        };
        let operations = stored.operations.iter().map(operation).collect::<Result<_, _>>()?;
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        Ok(Self {
            id: GrantId::new(id),
            former_id: former_id.map(GrantId::new),
            key: decode_key_id(&stored.key_id)?,
            name: given(stored.name),
            grantee: stored.grantee,
            retiring: given(stored.retiring),
            operations: GrantOperations::new(operations),
            context_equals: tag_pairs(stored.context_equals),
            context_subset: tag_pairs(stored.context_subset),
            issuer: stored.issuer,
            created_ms: stored.created_ms,
        })
    }

    /// The id in requests, responses and audit entries.
    pub(crate) fn public_id(&self) -> GrantId {
        self.former_id.unwrap_or(self.id)
    }

    pub(crate) fn encode(&self) -> Secret {
        Secret::from_vec(self.to_stored().encode_to_vec())
    }

    /// Encodes the grant without id, issuer and time, so equal requests give equal bytes for every
    /// caller. CreateGrant compares grants by these bytes, and derives the id of a named grant from
    /// them.
    pub(crate) fn encode_parameters(&self) -> Vec<u8> {
        let (id, former_id, issuer, created_ms) = Default::default();
        record::Grant { id, former_id, issuer, created_ms, ..self.to_stored() }.encode_to_vec()
    }

    fn to_stored(&self) -> record::Grant {
        record::Grant {
            id: self.id.bytes().to_vec(),
            key_id: self.key.bytes().to_vec(),
            name: self.name.clone().unwrap_or_default(),
            grantee: self.grantee.clone(),
            retiring: self.retiring.clone().unwrap_or_default(),
            operations: self.operations.names(),
            context_equals: stored_tags(&self.context_equals),
            context_subset: stored_tags(&self.context_subset),
            issuer: self.issuer.clone(),
            created_ms: self.created_ms,
            source_arn: String::new(),
            former_id: self.former_id.map(|id| id.bytes().to_vec()).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

    use super::*;

    /// Pins the stored format with all fields set, and the input for the id of a named grant.
    #[test]
    fn golden_grant() {
        let pair = |key: &str, value: &str| vec![(key.to_owned(), value.to_owned())];
        let grant = GrantRecord {
            id: GrantId::new([0x11; 16]),
            former_id: None,
            key: KeyId::new([0x22; 16]),
            name: Some("n".to_owned()),
            grantee: "g".to_owned(),
            retiring: Some("r".to_owned()),
            operations: GrantOperations::new(vec![
                GrantOperation::Encrypt,
                GrantOperation::Decrypt,
            ]),
            context_equals: pair("a", "b"),
            context_subset: pair("c", "d"),
            issuer: "i".to_owned(),
            created_ms: 5,
        };
        let encoded = grant.encode();
        let key_to_subset = "1210222222222222222222222222222222221a016e220167\
             2a01723207446563727970743207456e63727970743a060a01611201624206\
             0a0163120164";
        assert_eq!(
            hex::encode(encoded.expose()),
            format!("0a1011111111111111111111111111111111{key_to_subset}4a01695005")
        );
        assert_eq!(hex::encode(grant.encode_parameters()), key_to_subset);
        assert_eq!(GrantRecord::decode(&encoded).unwrap(), grant);

        let migrated = GrantRecord { former_id: Some(GrantId::new([0x33; 16])), ..grant };
        assert_eq!(
            migrated.encode().expose(),
            [encoded.expose(), &[0x62, 16], &[0x33; 16]].concat()
        );
        assert_eq!(hex::encode(migrated.encode_parameters()), key_to_subset);
        assert_eq!(GrantRecord::decode(&migrated.encode()).unwrap(), migrated);
    }
}
