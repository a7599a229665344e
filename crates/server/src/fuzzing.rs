//! Entry points for `conclave-fuzz` into private parsers. Each function returns whether the input
//! was accepted, and panics on a broken invariant.

use std::path::Path;

use conclave_api::caller::CallMeta;
use conclave_api::grpc::metadata::{ATTEMPT_AGE_MS, REQUEST_ID};
use conclave_kms::audit_filter::Filter;
use conclave_proto::v1::{InitMember, ListAuditRequest};
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::config::{Config, is_host_port};
use crate::data_dir::DataDir;
use crate::membership::verify::check_nodes;

/// Parses a configuration file.
pub fn config(text: &str) -> bool {
    let path = Path::new("/conclave.toml");
    match Config::parse(text, path, Path::new("/")) {
        Ok(config) => {
            assert!(host_port(&config.api.advertise) && host_port(&config.peer.advertise));
            true
        }
        Err(refused) => {
            assert!(!refused.to_string().is_empty());
            false
        }
    }
}

/// Checks the address of a member.
pub fn host_port(text: &str) -> bool {
    is_host_port(text)
}

/// Parses the headers of a gRPC call.
pub fn call_headers(request_id: &[u8], age_ms: &[u8]) -> bool {
    let mut headers = MetadataMap::new();
    for (name, value) in [(REQUEST_ID, request_id), (ATTEMPT_AGE_MS, age_ms)] {
        if let Ok(value) = MetadataValue::try_from(value) {
            headers.insert(name, value);
        }
    }
    CallMeta::parse(&headers).is_ok_and(|meta| {
        assert!(meta.request_id.as_str().len() <= 128);
        true
    })
}

/// Checks the node list of an init or admission.
pub fn nodes(nodes: &[InitMember], max: usize) -> bool {
    check_nodes(nodes, max).is_ok()
}

/// Parses the filter of an audit listing.
pub fn audit_filter(request: &ListAuditRequest) -> bool {
    Filter::parse(request).is_ok()
}

/// Loads a data directory as at startup: the enrolment key, the domain and the shares.
pub fn data_dir(path: &Path) -> bool {
    let Ok(dir) = DataDir::open(path) else { return false };
    let enrolment = dir.load_or_create_enrolment_key();
    let shares = dir.find_domain().and_then(|domain| {
        domain.map(|domain| domain.shares()).transpose().map(Option::unwrap_or_default)
    });
    let parse = |(_, bytes): &(u64, Vec<u8>)| conclave_seal::StoredShare::parse(bytes).is_ok();
    enrolment.is_ok() && shares.is_ok_and(|shares| shares.iter().all(parse))
}
