//! The paths under `sys/` that clients ask without a token.
//!
//! The agent appears as a single Vault that is *sealed* while no node of the cluster is ready. The
//! answers call no node, and name no domain, key or version.

use conclave_input::time::now_ms;
use hyper::StatusCode;
use serde_json::json;

use super::wire::{Fields, Reply, Result, invalid};

/// `None` if the request is not for one of these paths. `target` is the path with its query.
pub(super) fn answer(method: &str, target: &str, is_sealed: bool) -> Option<Reply> {
    if !matches!(method, "GET" | "HEAD") {
        return None;
    }
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let body = match segments[..] {
        ["v1", "sys", "health"] => {
            return Some(describe_health(query, is_sealed).unwrap_or_else(Reply::from));
        }
        ["v1", "sys", "init"] => json!({ "initialized": true }),
        ["v1", "sys", "seal-status"] => json!({
            "type": "conclave", "initialized": true, "sealed": is_sealed,
            "t": 0, "n": 0, "progress": 0, "nonce": "", "migration": false, "recovery_seal": false,
            "version": "", "build_date": "",
        }),
        ["v1", "sys", "leader"] => json!({
            "ha_enabled": false, "is_self": false, "performance_standby": false,
            "leader_address": "", "leader_cluster_address": "",
        }),
        _ => return None,
    };
    Some(Reply { status: StatusCode::OK, body })
}

/// The query can choose the status. The Go client does so, to read the body of a sealed server.
fn describe_health(query: &str, is_sealed: bool) -> Result<Reply> {
    let (parameter, default) = match is_sealed {
        true => ("sealedcode", StatusCode::SERVICE_UNAVAILABLE),
        false => ("activecode", StatusCode::OK),
    };
    let parse = |code: u32| {
        let code = u16::try_from(code).ok().filter(|code| (200..600).contains(code));
        code.and_then(|code| StatusCode::from_u16(code).ok())
            .ok_or_else(|| invalid(format!("{parameter} must be an HTTP status from 200 to 599")))
    };
    let status = Fields::from_form(query.as_bytes())?.number(parameter)?.map(parse).transpose()?;
    let body = json!({
        "initialized": true, "sealed": is_sealed, "standby": false, "performance_standby": false,
        "replication_performance_mode": "disabled", "replication_dr_mode": "disabled",
        "server_time_utc": now_ms() / 1000, "version": "",
    });
    Ok(Reply { status: status.unwrap_or(default), body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_without_a_ready_node_looks_like_a_sealed_vault() {
        for (query, is_sealed, status) in [
            ("", false, 200),
            ("", true, 503),
            ("?standbyok=true&sealedcode=299", true, 299),
            ("?standbyok=true&sealedcode=299", false, 200),
            ("?activecode=204", false, 204),
        ] {
            let reply = answer("GET", &format!("/v1/sys/health{query}"), is_sealed).unwrap();
            assert_eq!(reply.status.as_u16(), status, "{query}");
            assert_eq!(reply.body["initialized"], true);
            assert_eq!(reply.body["sealed"], is_sealed);
            assert!(reply.body["server_time_utc"].is_u64());
            let seal = answer("GET", "/v1/sys/seal-status", is_sealed).unwrap();
            assert_eq!(seal.body["sealed"], is_sealed);
        }
        let refused = answer("HEAD", "/v1/sys/health?activecode=100", false).unwrap();
        assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    }

    #[test]
    fn every_other_request_is_left_to_the_token_check() {
        for (method, target) in [
            ("PUT", "/v1/sys/init"),
            ("GET", "/v1/sys/mounts"),
            ("GET", "/v1/sys/health/../../transit/keys/app"),
            ("GET", "/v1/transit/keys/app?/v1/sys/health"),
        ] {
            assert!(answer(method, target, false).is_none(), "{method} {target}");
        }
    }
}
