//! Calls to the `Members` service of other nodes.

use std::io;
use std::time::Duration;

use conclave_api::error::{RequestError, internal, unavailable};
use conclave_proto::peer::members_client::MembersClient;
use conclave_replica::{DomainIdentity, TargetInterceptor};
use conclave_seal::{DomainId, RaftId};
use conclave_transport::{OptionalInterceptor, Resolver, split_address};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use crate::peer::dialer::{Dialer, RequiredProof};

/// The time limit for a status call. Each call opens a connection, and so takes four round trips of
/// up to 400 ms.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for the test of an empty node's KMS, with a slow name server.
pub(crate) const KMS_TEST_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) type PeerClient =
    MembersClient<InterceptedService<Channel, OptionalInterceptor<TargetInterceptor>>>;

/// Waits until the name in `addr` is looked up. The first lookup of a name can outlast the limit of
/// a call, so this comes before a call whose silence decides something.
pub(crate) async fn look_up_peer(addr: &str) -> io::Result<()> {
    let (host, _) = split_address(addr)?;
    Resolver::system().resolve(host).await?;
    Ok(())
}

/// Starts the lookups for `addrs` together, so that their delays do not add up.
pub(crate) fn start_lookups<'a>(addrs: impl IntoIterator<Item = &'a str>) {
    for (host, _) in addrs.into_iter().flat_map(split_address) {
        Resolver::system().refresh(host, Duration::ZERO);
    }
}

impl Dialer {
    /// A client for the node `name`. `target` is the expected domain and Raft id, or `None` for a
    /// node without a domain.
    pub(crate) fn client(
        &self,
        name: &str,
        addr: &str,
        target: Option<(DomainId, RaftId)>,
        required: RequiredProof,
    ) -> Result<PeerClient, RequestError> {
        let channel = self
            .channel(name, addr, required)
            .map_err(|error| unavailable(format!("{name} at {addr} cannot be dialled: {error}")))?;
        let addressed = match target {
            Some((domain, raft_id)) => {
                let addressed =
                    DomainIdentity::new(self.cluster.as_ref(), domain.0).addressed_to(raft_id.0);
                Some(addressed.map_err(|failed| internal(failed.message()))?)
            }
            None => None,
        };
        Ok(MembersClient::with_interceptor(channel, OptionalInterceptor(addressed)))
    }
}
