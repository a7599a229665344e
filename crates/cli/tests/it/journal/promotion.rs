//! A disk that lags gets the missing key versions from the journal.

use std::fs;

use crate::harness::files::copy_tree;
use crate::harness::journal::{Site, group_size};
use crate::harness::{json, run};

#[test]
#[ignore = "long: processor time"]
fn a_standby_that_lagged_gets_the_missing_keys_in_a_promotion_and_in_a_recovery() {
    let flags = ["--regions", "a,a,b", "--survive", "standby", "--home", "a"];
    let mut site = Site::with_folder(3, &flags);
    let old = site.create_keys(group_size());
    site.turn_on("follow");
    site.cluster.wait_same_head(&["n1", "n2", "n3"]);
    site.kill("n3");
    let created = site.create_keys(group_size());
    let rotated = site.rotate(&old);
    site.wait_until_saved();
    site.kill("n1");
    site.kill("n2");
    let all = [&old[..], &created, &rotated].concat();
    let finish = |site: &mut Site| {
        site.start_alone("n3");
        run(&mut site.with_shares("recover finish"));
        assert_eq!(site.states(&old), ["Enabled"]);
        assert_eq!(site.states(&created), ["Disabled"]);
        assert_eq!(site.assert_decrypts(&all).len(), all.len());
    };
    let standby = site.cluster.node("n3").clone();
    let lagging_disk = site.path("lagging");
    copy_tree(&standby.data_dir, &lagging_disk);

    let promote = format!("standby promote --switched-off n1,n2 --keys-from {}", site.location);
    site.cluster.set_endpoints(&["n3"]);
    let promoted = json(site.with_shares(&promote).arg("--config").arg(&standby.config)).unwrap();
    assert_eq!(promoted["may_lose_writes"], true, "{promoted}");
    finish(&mut site);

    site.kill("n3");
    fs::remove_dir_all(&standby.data_dir).unwrap();
    let mut begin = site.with_shares(&format!("recover begin --yes --keys-from {}", site.location));
    run(begin.arg("--data-dir").arg(&lagging_disk).arg("--config").arg(&standby.config));
    finish(&mut site);
}
