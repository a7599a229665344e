//! The other server, which the import only reads.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use conclave_kms::stored_keys::STORED_KEYS_MAX;
use conclave_pki::{load_foreign_server_pins, load_foreign_server_tls};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};

use super::channel::{CALL_TIMEOUT, Channel};
use super::error::ImportError;
use super::openssl::OpensslClient;
use crate::kmip::wire::codes::Operation;
use crate::kmip::wire::{Fields, Item, Reason, Tag, Version};

/// The Credential Type.
const USERNAME_AND_PASSWORD: u32 = 1;
/// The Result Status.
const SUCCESS: u32 = 0;

/// A KMIP server with objects to import.
pub struct SourceServer {
    channel: Box<dyn Channel>,
    version: Version,
    authentication: Option<Item>,
}

impl SourceServer {
    /// Speaks over `channel`.
    pub fn new(channel: Box<dyn Channel>) -> Self {
        Self { channel, version: Version::V1_0, authentication: None }
    }

    /// Connects to `HOST:PORT`. `ca` has the server's CA or its own certificate, and `cert` and `key` are a client's.
    pub async fn connect(
        address: &str,
        ca: &Path,
        cert: &Path,
        key: &Path,
    ) -> Result<Self, ImportError> {
        let name = parse_host(address)?;
        // Blocking: only a command imports, and it serves nobody.
        let tls = load_foreign_server_tls(ca, Some((cert, key)));
        let tls = tls.map_err(|error| {
            ImportError::Usage(format!(
                "{error}; --from-ca and --from-cert each need a certificate in PEM"
            ))
        })?;
        let connecting = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            TlsConnector::from(Arc::new(tls)).connect(name, stream).await
        };
        let stream = timeout(CALL_TIMEOUT, connecting).await.map_err(io::Error::from)??;
        Ok(Self::new(Box::new(stream)))
    }

    /// Like [`Self::connect`], but through `openssl s_client`, which has older cipher suites.
    /// `pinned` has the server's own certificate, and a CA does not count.
    pub fn connect_through_openssl(
        address: &str,
        pinned: &Path,
        cert: &Path,
        key: &Path,
    ) -> Result<Self, ImportError> {
        let name = parse_host(address)?;
        let pins = load_foreign_server_pins(pinned, UnixTime::now()).map_err(|error| {
            ImportError::Usage(format!(
                "{error}; give the server's own certificate as --from-ca, and renew it if it has expired"
            ))
        })?;
        Ok(Self::new(Box::new(OpensslClient::start(address, &name, &pins, cert, key)?)))
    }

    /// Sends this credential with each request.
    pub fn set_login(&mut self, user: &str, password: &str) {
        let login = vec![Item::new(Tag::USERNAME, user), Item::new(Tag::PASSWORD, password)];
        let credential = vec![
            Item::new(Tag::CREDENTIAL_TYPE, USERNAME_AND_PASSWORD),
            Item::new(Tag::CREDENTIAL_VALUE, login),
        ];
        self.authentication =
            Some(Item::new(Tag::AUTHENTICATION, vec![Item::new(Tag::CREDENTIAL, credential)]));
    }

    /// Chooses the newest common version, because older ones hide attributes and have no pages.
    pub(super) async fn negotiate(&mut self) -> Result<(), ImportError> {
        self.version = Operation::DiscoverVersions.since();
        let offered = Version::ALL.map(Version::to_item).to_vec();
        let common = match self.call(Operation::DiscoverVersions, offered).await {
            Err(ImportError::Refused(_)) => Vec::new(),
            result => result?,
        };
        self.version = Version::ALL
            .into_iter()
            .find(|it| common.contains(&it.to_item()))
            .unwrap_or(Version::V1_0);
        Ok(())
    }

    /// The identifiers of all visible objects, in the server's order. A server may cut a list short.
    pub(super) async fn locate_all(&mut self) -> Result<Vec<String>, ImportError> {
        let mut ids = Vec::new();
        let mut seen = HashSet::new();
        loop {
            let offset = ids.len();
            let payload = (offset > 0).then(|| Item::new(Tag::OFFSET_ITEMS, offset as i32));
            let page = self.call(Operation::Locate, Vec::from_iter(payload)).await?;
            let listed: Vec<&str> = Fields(&page).repeated(Tag::UNIQUE_IDENTIFIER)?;
            ids.extend(listed.into_iter().map(str::to_owned).filter(|id| seen.insert(id.clone())));
            if ids.len() > STORED_KEYS_MAX as usize {
                return Err(ImportError::Refused(format!(
                    "the server has more than the {STORED_KEYS_MAX} objects that fit under one parent"
                )));
            }
            if ids.len() > offset && self.version >= Version::V1_3 {
                continue;
            }
            return match Fields(&page).optional::<i32>(Tag::LOCATED_ITEMS)? {
                Some(total) if total > ids.len() as i32 => Err(ImportError::Refused(format!(
                    "the server lists only {} of its {total} objects; name them with --id",
                    ids.len()
                ))),
                _ => Ok(ids),
            };
        }
    }

    /// Returns the payload of the response.
    pub(super) async fn call(
        &mut self,
        operation: Operation,
        payload: Vec<Item>,
    ) -> Result<Vec<Item>, ImportError> {
        let mut header = vec![self.version.to_item()];
        header.extend(self.authentication.clone());
        header.push(Item::new(Tag::BATCH_COUNT, 1_i32));
        let item = vec![
            Item::new(Tag::OPERATION, operation as u32),
            Item::new(Tag::REQUEST_PAYLOAD, payload),
        ];
        let message =
            vec![Item::new(Tag::REQUEST_HEADER, header), Item::new(Tag::BATCH_ITEM, item)];
        let request = Item::new(Tag::REQUEST_MESSAGE, message).encode();
        let response = Item::decode(&self.channel.exchange(&request).await?);
        let response = [response.map_err(|error| Reason::InvalidMessage.because(error))?];
        let message: Fields<'_> = Fields(&response).required(Tag::RESPONSE_MESSAGE)?;
        let item: Fields<'_> = message.required(Tag::BATCH_ITEM)?;
        if item.required::<u32>(Tag::RESULT_STATUS)? != SUCCESS {
            let reason = item.optional::<u32>(Tag::RESULT_REASON)?.unwrap_or(0);
            let text = item.optional::<&str>(Tag::RESULT_MESSAGE)?.unwrap_or("no message");
            return Err(ImportError::Refused(format!(
                "the server refuses {operation:?} with the reason {reason:#04X}: {text:.256}"
            )));
        }
        Ok(item.optional::<Fields<'_>>(Tag::RESPONSE_PAYLOAD)?.unwrap_or_default().0.to_vec())
    }
}

/// The host in `HOST:PORT`.
fn parse_host(address: &str) -> Result<ServerName<'static>, ImportError> {
    let host = address.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let name = host
        .and_then(|(host, _)| ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).ok());
    name.ok_or_else(|| {
        ImportError::Usage(format!(
            "{address:?} is no address; write HOST:PORT, such as kms.example.com:5696"
        ))
    })
}
