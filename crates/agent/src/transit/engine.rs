//! Executes the request of an admitted caller.

use std::sync::Arc;

use hyper::StatusCode;
use serde_json::json;

use super::keys::{self, KeyDirectory};
use super::wire::{Fields, KeyAction, KeyName, Mount, Reply, Result, Route, decode_path, invalid};
use super::{operations, status};
use crate::cluster::Cluster;

/// The transit API without HTTP and without the token.
pub struct Engine {
    keys: KeyDirectory,
    mounts: Vec<Mount>,
}

impl Engine {
    /// Serves only the aliases under `mounts`.
    pub fn new(cluster: Arc<dyn Cluster>, mounts: Vec<Mount>) -> Self {
        Self { keys: KeyDirectory::new(cluster), mounts }
    }

    /// Answers a request that needs no token, such as `sys/health`. `None` for any other request.
    pub fn answer_status(&self, method: &str, target: &str) -> Option<Reply> {
        status::answer(method, target, !self.keys.cluster.is_ready())
    }

    /// `target` is the path with its query, and `body` is JSON.
    pub async fn execute(&self, method: &str, target: &str, body: &[u8]) -> Reply {
        self.try_execute(method, target, Fields::from_body(body)).await.unwrap_or_else(Reply::from)
    }

    /// Executes a request whose `Content-Type` names a form. As in Vault, a body that begins like
    /// JSON still counts as JSON, because curl sends this type by default.
    pub async fn execute_form(&self, method: &str, target: &str, body: &[u8]) -> Reply {
        let fields = match body.trim_ascii() {
            b"null" | [b'{' | b'[', ..] => Fields::from_body(body),
            form => Fields::from_form(form),
        };
        self.try_execute(method, target, fields).await.unwrap_or_else(Reply::from)
    }

    async fn try_execute(&self, method: &str, target: &str, body: Result<Fields>) -> Result<Reply> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = &decode_path(path)?;
        let mut fields = Fields::from_form(query.as_bytes())?;
        let is_list = matches!(method, "GET" | "LIST") && fields.flag("list")? == Some(true);
        let route = Route::parse(if is_list { "LIST" } else { method }, path, &self.mounts)?;
        let mut unused = body?;
        let is_write = matches!(method, "POST" | "PUT");
        if is_write {
            std::mem::swap(&mut fields, &mut unused);
            unused.refuse_context("it belongs into the body, not into the query")?;
        }
        let has_only_query = is_write && fields.unread().is_empty() && !unused.unread().is_empty();
        fields.add_unread(&unused);
        let mut reply = self.follow(route, &mut fields).await.map_err(|mut error| {
            if has_only_query && error.status == StatusCode::BAD_REQUEST {
                error.message += "; parameters in the URL are ignored, so send them in the body";
            }
            error
        })?;
        let unread = fields.unread();
        if !unread.is_empty() {
            reply.warn(format!(
                "Endpoint ignored these unrecognized parameters: [{}]",
                unread.join(" ")
            ));
        }
        Ok(reply)
    }

    async fn follow(&self, route: Route<'_>, fields: &mut Fields) -> Result<Reply> {
        match route {
            Route::LookUpToken => Ok(describe_token()),
            // Vault's answer for a token without an expiry. Clients then stop renewing.
            Route::RenewToken => Err(invalid("lease is not renewable")),
            Route::ListKeys(mount) => keys::list(&*self.keys.cluster, mount, fields).await,
            Route::Random(count) => operations::random(&*self.keys.cluster, count, fields).await,
            Route::Key(name, action) => self.use_key(&name, action, fields).await,
        }
    }

    async fn use_key(
        &self,
        name: &KeyName,
        action: KeyAction<'_>,
        fields: &mut Fields,
    ) -> Result<Reply> {
        let keys = &self.keys;
        match action {
            KeyAction::Read => keys::read(keys, name).await,
            KeyAction::Create => keys::create(keys, name, fields).await,
            KeyAction::Delete => keys::delete(keys, name).await,
            KeyAction::Rotate => keys::rotate(keys, name).await,
            KeyAction::Configure => keys::configure(keys, name, fields).await,
            KeyAction::Encrypt => operations::encrypt(keys, name, fields).await,
            KeyAction::Decrypt => operations::decrypt(keys, name, fields).await,
            KeyAction::Rewrap => operations::rewrap(keys, name, fields).await,
            KeyAction::DataKey { with_plaintext } => {
                operations::data_key(keys, name, with_plaintext, fields).await
            }
            KeyAction::Sign(hash) => operations::sign(keys, name, hash, fields).await,
            KeyAction::Verify(hash) => operations::verify(keys, name, hash, fields).await,
            KeyAction::Hmac(hash) => operations::hmac(keys, name, hash, fields).await,
        }
    }
}

/// A token that never expires. The answer leaves out the token itself, because clients log answers.
fn describe_token() -> Reply {
    Reply::new(json!({
        "display_name": "conclave-agent", "type": "service", "policies": [], "orphan": true,
        "accessor": "", "entity_id": "", "meta": null, "num_uses": 0,
        "renewable": false, "ttl": 0, "creation_ttl": 0, "explicit_max_ttl": 0, "expire_time": null,
    }))
}
