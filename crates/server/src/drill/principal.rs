//! Names the principal of a drill. The record of drills is in clear on the disk, so the record has
//! only the id of the principal's encrypted record. That record outlives a deletion.

#![expect(clippy::disallowed_methods, reason = "reads a name from a record with access keys")]

use conclave_api::error::{RequestError, unavailable};
use conclave_store::{Kind, RecordId, public};
use prost::Message;

use crate::hosted::HostedDomain;

/// The value of `Drill::principal_id`.
pub(super) fn principal_id(hosted: &HostedDomain, name: &str) -> Result<Vec<u8>, RequestError> {
    let info = hosted.info().ok_or_else(|| unavailable("the domain is not known here yet"))?;
    let record = hosted.with_keyring(|it| Some(it?.name_id(Kind::Principal, &info.account, name)));
    Ok(record.ok_or_else(|| unavailable("this node is sealed"))?.id().to_vec())
}

/// `None` for a drill that an older version has recorded.
pub(super) fn principal_name(
    hosted: &HostedDomain,
    id: &[u8],
) -> Result<Option<String>, RequestError> {
    let Ok(id) = id.try_into() else { return Ok(None) };
    let record = RecordId::new(Kind::Principal, id);
    hosted.with_keyring(|keyring| {
        let keyring = keyring.ok_or_else(|| unavailable("this node is sealed"))?;
        let name = public::read_with(&hosted.replica.view(), record, |blob| {
            let plaintext = keyring.decrypt_record(&record, blob).ok()?;
            Some(PrincipalName::decode(plaintext.expose()).ok()?.name)
        });
        Ok(name?)
    })
}

/// The first field of the record `Principal`. Decoding the whole record would copy its secrets.
#[derive(Message)]
struct PrincipalName {
    #[prost(string, tag = "1")]
    name: String,
}
