//! The audit archive in a description. No node starts, so nothing contacts the bucket.

use conclave_setup::SetupFile;

use super::site::{Site, install};

const CONFIGURE: &str = "cluster configure --new-ca";
const BUCKET: &str = "audit.archive_to = 's3://audit/eu'";

fn audit_section(site: &Site, node: &str) -> toml::Table {
    let setup = SetupFile::parse(site.read(&format!("setup/{node}.setup")).as_bytes()).unwrap();
    let settings: toml::Table = setup.config.parse().unwrap();
    settings["audit"].as_table().unwrap().clone()
}

#[test]
fn every_node_gets_the_archive_beside_its_other_audit_settings() {
    let site = Site::new(&["n1", "n2", "n3"]);
    site.edit("cluster.toml", "data_dir", "audit.retention_days_min = 365, data_dir");
    site.ok(CONFIGURE);
    let mut expected: toml::Table = "retention_days_min = 365".parse().unwrap();
    assert_eq!(audit_section(&site, "n1"), expected);

    site.describe(&format!("{BUCKET}\naudit.local_gib = 2.5"));
    assert!(!site.ok("cluster configure").contains("audit.archive_to"));
    expected.insert("archive_to".to_owned(), "s3://audit/eu".into());
    expected.insert("local_gib".to_owned(), toml::Value::Float(2.5));
    for node in ["n1", "n2", "n3"] {
        assert_eq!(audit_section(&site, node), expected);
    }
}

#[test]
fn an_unusable_archive_is_refused_before_any_file_is_written() {
    let site = Site::new(&["n1", "n2"]);
    site.describe(BUCKET);
    let good = site.read("cluster.toml");
    let syslog = "audit.syslog = [{ name = 'siem', address = 'siem.test:6514', ca = 'ca.pem' }]";
    let with_syslog = format!("{syslog}, data_dir");
    for (from, to, expected) in [
        ("audit/eu", "audit/{node}", "differs between n1 and n2"),
        ("data_dir", "audit.archive_to = '/a', data_dir", "remove `audit.archive_to`"),
        ("data_dir", "audit = 1, data_dir", "settings.audit: write a table"),
        ("backup.to", "# backup.to", "[backup]"),
        ("../backups", "s3://audit/eu/backups", "backup.to"),
        ("../backups", "s3://audit", "backup.to"),
        ("data_dir", with_syslog.as_str(), "permits_archiving"),
        ("data_dir", "audit.local_gib = 0.001, data_dir", "local_gib"),
        (BUCKET, "audit.local_gib = 5", "archive_to"),
    ] {
        site.write("cluster.toml", &good.replacen(from, to, 1));
        site.fails(CONFIGURE, 2, expected);
        assert!(!site.path("pki").exists() && !site.path("setup").exists(), "{expected}");
    }
}

/// A local directory in its place would hide a missing mount.
#[test]
fn install_leaves_the_shared_directory_to_the_operator() {
    let site = Site::new(&["n1"]);
    site.describe(&format!("audit.archive_to = '{}'", site.path("shared").display()));
    assert!(site.ok(CONFIGURE).contains("ReadWritePaths"));
    site.ok(&install("n1"));
    assert!(!site.path("shared").exists());
}
