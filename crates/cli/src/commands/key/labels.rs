//! The commands for the tags and the description of a key.

use conclave_client::Client;
use conclave_proto::v1::{
    ListResourceTagsRequest, Tag, TagResourceRequest, UntagResourceRequest,
    UpdateKeyDescriptionRequest,
};
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    output::{printable, table, with_meta},
    values::{Pair, tags},
};

pub(crate) async fn tag(
    app: &App,
    client: &Client,
    key_id: String,
    pairs: Vec<Pair>,
) -> Result<(), CliError> {
    let tags = tags(pairs);
    let json = json!({ "key_id": key_id, "tags": to_json(&tags) });
    let message = format!("tagged {key_id}");
    let call = client.tag_resource(TagResourceRequest { key_id, tags });
    let reply = app.wait("tagging", call).await?;
    show(app, with_meta(json, &reply), &message)
}

pub(crate) async fn untag(
    app: &App,
    client: &Client,
    key_id: String,
    tag_keys: Vec<String>,
) -> Result<(), CliError> {
    let json = json!({ "key_id": key_id, "removed": tag_keys });
    let message = format!("removed the tags from {key_id}");
    let call = client.untag_resource(UntagResourceRequest { key_id, tag_keys });
    let reply = app.wait("removing tags", call).await?;
    show(app, with_meta(json, &reply), &message)
}

pub(crate) async fn list(app: &App, client: &Client, key_id: String) -> Result<(), CliError> {
    // All tags of a key fit on one page.
    let request = ListResourceTagsRequest { key_id, ..ListResourceTagsRequest::default() };
    let reply = app.wait("waiting for the cluster", client.list_resource_tags(request)).await?;
    let tags = &reply.value.tags;
    app.show(&with_meta(json!({ "tags": to_json(tags) }), &reply), |out| {
        let rows = tags.iter().map(|tag| [tag.tag_key.clone(), tag.tag_value.clone()]);
        writeln!(out, "{}", table(["TAG", "VALUE"], rows))
    })
}

pub(crate) async fn update_description(
    app: &App,
    client: &Client,
    key_id: String,
    description: String,
) -> Result<(), CliError> {
    let json = json!({ "key_id": key_id, "description": description });
    let message = format!("updated the description of {key_id}");
    let request = UpdateKeyDescriptionRequest { key_id, description };
    let reply =
        app.wait("updating the description", client.update_key_description(request)).await?;
    show(app, with_meta(json, &reply), &message)
}

fn to_json(tags: &[Tag]) -> Vec<Value> {
    tags.iter().map(|tag| json!({ "key": tag.tag_key, "value": tag.tag_value })).collect()
}

fn show(app: &App, json: Value, message: &str) -> Result<(), CliError> {
    app.show(&json, |out| writeln!(out, "{}", printable(message)))
}
