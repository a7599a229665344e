//! The check of a folder without a cluster.

use std::sync::Arc;

use conclave_analysis::access::{Manifest, try_plan};
use conclave_analysis::account::CallerAccount;
use conclave_kms::access::Settings;
use conclave_proto::v1;

use crate::common::START_MS;

#[test]
fn a_folder_may_use_what_only_a_recent_feature_level_has() {
    let info =
        v1::AccessSettings { access_key_days: Some(90), ..Settings::default().info().clone() };
    let settings = Some(Arc::new(Settings::parse(info).unwrap()));
    let manifest = Manifest { settings, ..Manifest::default() };
    try_plan(manifest, None, CallerAccount::Only, START_MS).unwrap();
}
