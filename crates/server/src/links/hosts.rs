//! The hosts that this node may dial for its links.

use conclave_client::Endpoint;
use conclave_kms::links::read_links;
use conclave_store::{Kind, View};

use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;

/// Empty while the node is sealed.
pub(crate) fn link_hosts(hosted: &HostedDomain) -> Vec<String> {
    if hosted.replica.view().list(Kind::Link, None, 1).is_empty() {
        return Vec::new();
    }
    let links = look_up(hosted, read_links).unwrap_or_default().into_iter();
    let urls = links.filter(|link| !link.is_removed).flat_map(|link| link.endpoints);
    urls.filter_map(|url| Some(url.parse::<Endpoint>().ok()?.host().to_owned())).collect()
}
