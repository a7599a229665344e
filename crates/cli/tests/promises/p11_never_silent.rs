//! `doctor` and the metrics name a condition that would lose keys. `it/silent` has further conditions.

use crate::harness::keys::key;
use crate::harness::observer::{doctor, problems, scrape};
use crate::harness::{Cluster, run};

#[test]
fn doctor_warns_while_the_newest_backup_lacks_a_key_version() {
    let cluster = Cluster::start(1);
    let backups = cluster.dir.path().join("backups");
    let back_up = || run(cluster.cli().args(["backup", "create", "--to"]).arg(&backups));
    let lacks_key = || {
        let is_named = problems(&doctor(cluster.cli(), &[]).1).contains("backup-lacks-key");
        let series = format!("\nconclave_backup_lacks_key_version_bool {}\n", u8::from(is_named));
        assert!(scrape(&cluster, "n1").unwrap().contains(&series));
        is_named
    };
    back_up();
    assert!(!lacks_key());
    for change in [&["create", "--alias", "a"][..], &["rotate", "a"]] {
        key(&cluster, change).unwrap();
        assert!(lacks_key(), "{change:?}");
        back_up();
        assert!(!lacks_key(), "{change:?}");
    }
    key(&cluster, &["disable", "a"]).unwrap();
    assert!(!lacks_key());
}
