//! A repository in a bucket with Object Lock, where a deletion only hides an object.

use conclave_s3_mock::{Response, Store};

use crate::harness::journal::Site;
use crate::harness::json;
use crate::operations::audit::assert_fails;

#[test]
fn a_restore_sees_behind_the_markers_of_an_attacker_and_not_behind_those_of_the_retention() {
    let store = Store::start();
    store.bucket().has_object_lock = true;
    let mut site = Site::with_bucket(1, &store);
    site.turn_on("follow");
    let keys = site.create_keys(1);
    site.wait_until_saved();
    let verify = format!("backup verify {}", site.location);
    site.call(&format!("backup create --to {} --keep 1", site.location));
    assert!(!store.bucket().hidden.is_empty());
    assert_eq!(site.call(&verify)["remarks"], serde_json::json!([]));
    let older = store.bucket().keys("eu/");

    site.call(&format!("key disable {}", keys[0].key));
    site.wait_until_saved();
    site.call(&format!("backup create --to {}", site.location));
    let later = site.create_keys(1);
    site.wait_until_saved();
    site.destroy();
    let newer =
        Vec::from_iter(store.bucket().keys("eu/").into_iter().filter(|it| !older.contains(it)));
    newer.iter().for_each(|key| assert!(store.bucket().delete(key)));
    // The attacker has also written junk on top of each file, and before the manifest.
    for (key, versions) in store.bucket().hidden.iter_mut().filter(|(key, _)| newer.contains(key)) {
        versions.push(b"junk".to_vec());
        versions.splice(..0, key.ends_with(".manifest").then(|| b"junk".to_vec()));
    }
    assert_fails(site.cluster.command(&verify, &[]), 5, "is hidden by a delete marker");

    store
        .bucket()
        .set_rule(|it| it.key.ends_with(".snap").then(|| Response::error(503, "SlowDown")));
    assert_fails(site.cluster.command(&verify, &[]), 1, "is unreachable");
    store
        .bucket()
        .set_rule(|it| it.query.contains_key("versions").then(|| Response::error(503, "SlowDown")));
    assert_fails(site.restore_command(&[]), 1, "cannot look behind the delete markers");
    // The policy of version 0.5 has no right to list versions.
    store.bucket().set_rule(|it| {
        it.query.contains_key("versions").then(|| Response::error(403, "AccessDenied"))
    });
    assert!(site.call(&verify)["remarks"].to_string().contains("s3:ListBucketVersions"));
    let blind = json(&mut site.with_shares(&format!("backup restore {} --dry-run", site.location)))
        .unwrap();
    assert!(blind["journal"]["unseen"][0].is_string(), "{blind}");

    store.bucket().set_rule(|_| None);
    let hidden = site.restore(&[])["journal"]["hidden"].take();
    let is_newer = |it: &serde_json::Value| newer.contains(&format!("eu/{}", it.as_str().unwrap()));
    assert!(hidden.as_array().unwrap().iter().all(is_newer), "{hidden}");
    assert!(
        [".manifest", ".snap", ".keys"].iter().all(|kind| hidden.to_string().contains(kind)),
        "{hidden}"
    );
    assert_eq!(site.states(&keys), ["Disabled"]);
    site.assert_decrypts(&later);
}
