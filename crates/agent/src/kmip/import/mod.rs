//! Copies the objects of another KMIP server into stored keys, with their identifiers.
//!
//! Each value is read back and compared. A repetition copies what is new, and moves states forward.

mod channel;
mod error;
mod object;
mod openssl;
mod source;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use conclave_kms::stored_keys::state_name;
use conclave_proto::Exception;
use conclave_proto::record::StoredKeyState;
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::v1::{
    CreateStoredKeyRequest, ListStoredKeysRequest, StoredKeyMetadata, StoredKeyRenaming,
};
use serde::Serialize;

pub use self::channel::{Channel, ExchangeResult};
pub use self::error::ImportError;
use self::object::SourceObject;
pub use self::source::SourceServer;
use super::engine::now_secs;
use super::objects::{Attribute, rules};
use super::operations::{build_registration, create_stored_key};
use super::parent::Parent;
use super::wire::codes::Operation;
use super::wire::{Fields, Item, Tag};
use crate::cluster::{CallError, Cluster};

/// What has become of the objects.
#[derive(Debug, Default, Serialize)]
pub struct ImportReport {
    /// The number of new stored keys.
    pub imported: usize,
    /// The number of objects that the parent already had, with the same value.
    pub present: usize,
    /// The number of objects that the other server lists as destroyed.
    pub destroyed: usize,
    /// The objects that stay behind.
    pub failed: Vec<Remark>,
    /// How stored keys differ from their originals.
    pub notes: Vec<Remark>,
}

/// A sentence about one object.
#[derive(Debug, Serialize)]
pub struct Remark {
    /// The identifier in the other server.
    pub id: String,
    /// It may quote that server.
    pub text: String,
}

/// Imports the objects with these `ids`, or all if there are none.
pub async fn import(
    cluster: Arc<dyn Cluster>,
    parent: String,
    mut source: SourceServer,
    mut ids: Vec<String>,
) -> Result<ImportReport, ImportError> {
    let parent = Parent::new(cluster, parent);
    // A wrong parent must fail even if the server lists nothing.
    parent.list(ListStoredKeysRequest { limit: Some(1), ..Default::default() }).await?;
    source.negotiate().await?;
    let takes_all = ids.is_empty();
    if takes_all {
        ids = source.locate_all().await?;
    }
    let mut importer =
        Importer { parent, source, holders: HashMap::new(), report: ImportReport::default() };
    let mut objects = Vec::new();
    for id in ids.iter().rev() {
        match importer.describe(id).await {
            Ok(object) if object.state.is_none() => importer.report.destroyed += 1,
            Ok(object) => objects.push(object),
            Err(error) => importer.record_failure(id, error)?,
        }
    }
    // Locate returns the newest stored key first. So the last of the server's list is created first.
    if !takes_all {
        objects.sort_by_key(|object| object.created);
    }
    importer.holders = settle_names(&mut objects);
    let mut existing: HashSet<_> = objects.iter().map(|object| object.id.clone()).collect();
    existing.extend(importer.report.failed.iter().map(|failure| failure.id.clone()));
    for mut object in objects {
        if let Err(error) = importer.copy(&mut object).await {
            importer.record_failure(&object.id, error)?;
            continue;
        }
        let notes = object.notes.into_iter().map(|text| Remark { id: object.id.clone(), text });
        importer.report.notes.extend(notes);
    }
    if takes_all {
        importer.note_vanished(&existing).await?;
    }
    Ok(importer.report)
}

struct Importer {
    parent: Parent,
    source: SourceServer,
    report: ImportReport,
    /// For each name, the object that it leads to on the other server.
    holders: HashMap<String, String>,
}

impl Importer {
    async fn describe(&mut self, id: &str) -> Result<SourceObject, ImportError> {
        let payload = vec![Item::new(Tag::UNIQUE_IDENTIFIER, id)];
        let response = self.source.call(Operation::GetAttributes, payload).await?;
        SourceObject::parse(id, Fields(&response), now_secs())
    }

    async fn copy(&mut self, object: &mut SourceObject) -> Result<(), ImportError> {
        let id = object.id.as_str();
        let response =
            self.source.call(Operation::Get, vec![Item::new(Tag::UNIQUE_IDENTIFIER, id)]).await?;
        let mut attributes = std::mem::take(&mut object.attributes);
        attributes.push(Attribute::new(rules::UNIQUE_IDENTIFIER, id));
        attributes.extend(object.name.as_deref().map(Attribute::for_name));
        let mut request = build_registration(Fields(&response), attributes, now_secs())?;
        request.activate = object.state == Some(StoredKeyState::Active);
        let by_id = ListStoredKeysRequest {
            stored_key_id: id.to_owned(),
            include_destroyed: true,
            ..Default::default()
        };
        let earlier = self.parent.list(by_id).await?.stored_keys.pop();
        let is_new = earlier.is_none();
        if earlier.is_some_and(|earlier| earlier.deletion_date_ms != 0) {
            let advice = "its copy here is destroyed; see `conclave stored-key undelete`";
            return Err(ImportError::Refused(advice.to_owned()));
        }
        if is_new {
            // No client finds it by name before it has its state.
            create_stored_key(
                &self.parent,
                CreateStoredKeyRequest { name: String::new(), ..request.clone() },
            )
            .await?;
        }
        let stored = self.parent.fetch(id).await?;
        if *stored.value != request.value {
            let advice = "the parent has another value under this identifier; give each server a parent of its own";
            return Err(ImportError::Refused(advice.to_owned()));
        }
        if let Some(state) = object.state {
            self.advance(&stored.metadata, state).await?;
            if stored.metadata.state() > state {
                object.notes.push(format!(
                    "is {} there, but stays {} here",
                    state_name(state),
                    state_name(stored.metadata.state())
                ));
            }
        }
        self.follow_name(id, &stored.metadata, &request.name).await?;
        // No attribute is overwritten, because clients may already use the stored keys.
        for attribute in
            request.attributes.iter().filter(|it| !stored.metadata.attributes.contains(it))
        {
            object
                .notes
                .push(format!("its attribute {:?} has changed since its import", attribute.name));
        }
        self.report.imported += usize::from(is_new);
        self.report.present += usize::from(!is_new);
        Ok(())
    }

    /// Gives up a name that leads to another object there, and gives a nameless stored key `name`.
    async fn follow_name(
        &self,
        id: &str,
        stored: &StoredKeyMetadata,
        name: &str,
    ) -> Result<(), ImportError> {
        if stored.name == name {
            return Ok(());
        }
        let has_lost_name = self.holders.get(&stored.name).is_some_and(|holder| holder != id);
        if !stored.name.is_empty() && !has_lost_name {
            let advice = format!(
                "its value is here, but under the name {:?} instead of {name:?}; rename it through KMIP",
                stored.name
            );
            return Err(ImportError::Refused(advice));
        }
        let renaming = StoredKeyRenaming { from: stored.name.clone(), to: name.to_owned() };
        match self.parent.update(&stored.stored_key_id, Change::Rename(renaming)).await {
            Err(error) if error.is(Exception::AlreadyExists) => Err(ImportError::Refused(format!(
                "its value is here, but another stored key has its name {name:?}; rename or destroy that one, and repeat the import"
            ))),
            result => Ok(result.map(drop)?),
        }
    }

    /// An import destroys nothing, because the server may only hide an object from this client.
    async fn note_vanished(&mut self, existing: &HashSet<String>) -> Result<(), ImportError> {
        let mut request = ListStoredKeysRequest::default();
        loop {
            let page = self.parent.list(request.clone()).await?;
            for id in page.stored_keys.into_iter().map(|stored| stored.external_id) {
                if !id.is_empty() && !existing.contains(&id) {
                    let text = "stays here, although the server no longer offers it".to_owned();
                    self.report.notes.push(Remark { id, text });
                }
            }
            if !page.truncated {
                return Ok(());
            }
            request.marker = page.next_marker.ok_or_else(CallError::malformed)?;
        }
    }

    async fn advance(
        &self,
        stored: &StoredKeyMetadata,
        goal: StoredKeyState,
    ) -> Result<(), ImportError> {
        let detour = (goal == StoredKeyState::Deactivated).then_some(StoredKeyState::Active);
        for step in detour.into_iter().chain([goal]) {
            if step > stored.state() {
                self.parent.update(&stored.stored_key_id, Change::State(step.into())).await?;
            }
        }
        Ok(())
    }

    /// Returns an error that ends the import.
    fn record_failure(&mut self, id: &str, error: ImportError) -> Result<(), ImportError> {
        let ImportError::Refused(text) = error else { return Err(error) };
        self.report.failed.push(Remark { id: id.to_owned(), text });
        Ok(())
    }
}

/// A name stays with the last of `objects` that has it, which a search has returned first. Returns
/// the holder of each name.
fn settle_names(objects: &mut [SourceObject]) -> HashMap<String, String> {
    let mut holders = HashMap::new();
    for object in objects.iter_mut().rev() {
        let Some(name) = object.name.clone() else { continue };
        let holder = holders.entry(name.clone()).or_insert_with(|| object.id.clone());
        if *holder != object.id {
            object
                .notes
                .push(format!("has no name here, because the object {holder} keeps {name:?}"));
            object.name = None;
        }
    }
    holders
}
