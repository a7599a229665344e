//! A row for each kind of record.

use std::fs;

use conclave_proto::v1::SetBackupJournalRequest;
use conclave_proto::v1::kms_client::KmsClient;
use conclave_store::Kind;
use serde_json::{Value, json};

use super::key_stores::{change_default_secret, count_keys};
use super::probes::*;
use super::remedies::*;
use crate::disasters::row::{ENDS, Phase, Probe, Row, probe, require};
use crate::disasters::site::{OTHER, Site, attempt_at, eventually, with_shares};
use crate::harness::spare_node;

pub(super) fn row(kind: Kind) -> Row {
    match kind {
        Kind::Domain => {
            Row::new("the domain's name and account, and so the ARNs", ALWAYS, |site| {
                let key = site.json("key create");
                let arn = key["arn"].as_str().unwrap();
                prints(&format!("key describe {arn}"), arn.to_owned())
            })
        }
        Kind::Members => Row::new("the other members", after_recovery(ADD_NODES), |_| {
            probe(|site| require(site.node_status("n1")["role"] == "voter", "n1 is no voter"))
        }),
        Kind::Admissions => {
            Row::new("a node whose addition is unfinished", after_recovery(ENDS), admit_node)
                .at(Phase::Held)
        }
        Kind::ShareEpoch => Row::new("the root key, which a new one replaces", [ENDS; 5], |site| {
            keeps_status(site, "/share_epoch")
        }),
        Kind::ShareCounter => Row::new("the numbering of root keys", ALWAYS, |site| {
            site.run("operator rotate-root");
            let before = site.status()["share_epoch"].as_u64();
            probe(move |site| require(site.status()["share_epoch"].as_u64() > before, "reused"))
        }),
        Kind::OperatorKey => {
            Row::new("the operator shares", after_new_shares(HAND_OUT_SHARES), |site| {
                succeeds(prove_share(site, 4))
            })
        }
        Kind::DomainKeys => {
            Row::new("the domain key, which a new one replaces", [ENDS; 5], |site| {
                keeps_status(site, "/domain_key")
            })
        }
        Kind::PublicKeys => {
            Row::new("the public audit key", after_theft(PASS_ON_AUDIT_KEY), |site| {
                keeps_status(site, "/audit_verifier_key")
            })
        }
        Kind::ShareProofs => {
            Row::new("proofs of operator shares", after_new_shares(PROVE_SHARES), |site| {
                site.run(&prove_share(site, 5));
                keeps_status(site, "/restart_readiness/operator_shares/4/last_proof")
            })
        }
        Kind::Backups => Row::new("the last backup, for restart readiness", [BACK_UP; 5], |site| {
            site.run("backup create --to earlier");
            keeps_status(site, "/restart_readiness/backup")
        })
        .at(Phase::Held),
        Kind::AuditCursors => Row::new("how far the audit log is shipped", ALWAYS, move_cursor),
        Kind::Drills => Row::new("the results of drills", ALWAYS, |site| {
            let key = site.new_key();
            site.run("backup create --to for-drill");
            site.run_with_shares(&format!("drill restore --from for-drill --region a --key {key}"));
            let id = site.json("drill list")["drills"][0]["id"].as_str().unwrap().to_owned();
            prints("drill list", id)
        })
        .at(Phase::Held),
        Kind::FeatureLevel => {
            Row::new("the feature level", ALWAYS, |site| keeps_status(site, "/feature_level"))
        }
        Kind::Placement => Row::new("the allowed regions and the survival goal", ALWAYS, |site| {
            keeps_status(site, "/placement/regions")
        }),
        Kind::ClientHold => Row::new("an earlier client hold", [ADMIT_CLIENTS; 5], |_| {
            is_refused("key-user".to_owned(), &format!("{USE} --timeout 2"), "Clients are held")
        })
        .at(Phase::Held),
        Kind::CertificateFamily => Row::new("revocations", ALWAYS, stays_revoked),
        Kind::Unsaved => Row::new("keys that wait for the key journal", ALWAYS, create_waiting_key)
            .at(Phase::Held),
        Kind::Erasure => Row::new("the copies that an erasure cannot check", ALWAYS, |site| {
            site.run("backup create --to by-hand");
            let line = format!("key tombstone {} --output json", site.read("destroyed"));
            prints(&line, "manual-backup".to_owned())
        })
        .at(Phase::Held),
        Kind::IndexKey => Row::new("the index key, which hides names", ALWAYS, |_| {
            // The id of a principal's record derives from its name, under this key.
            succeeds_as("key-user".to_owned(), USE)
        }),
        Kind::AuditKey => Row::new("the keys of earlier audit entries", ALWAYS, |site| {
            let id = leave_audit_entry(site);
            prints(&format!("audit list --request-id {id}"), "GenerateRandom".to_owned())
        }),
        Kind::AuditSigningKey => {
            Row::new("the audit signing key", after_theft(PASS_ON_AUDIT_KEY), |site| {
                succeeds(format!(
                    "audit verify --audit-key {}",
                    site.cluster.env()["CONCLAVE_AUDIT_KEY"]
                ))
            })
        }
        Kind::Key => Row::new("keys", after_theft(REPLACE_KEYS), decrypts),
        Kind::Alias => Row::new("aliases", ALWAYS, |site| {
            let key = site.new_key();
            site.run(&format!("alias create orders {key}"));
            prints("key describe orders", key)
        }),
        Kind::Principal => {
            Row::new("principals", ALWAYS, |site| succeeds_as(site.new_client(), USE))
        }
        Kind::KeyPolicy => Row::new("key policies", ALWAYS, deny_encryption),
        Kind::Grant => Row::new("grants", ALWAYS, |site| {
            let key = site.new_key();
            site.run(&format!("grant create {key} --grantee key-user --operation Decrypt"));
            prints(&format!("grant list {key}"), "key-user".to_owned())
        }),
        Kind::ScheduledAction => {
            Row::new("scheduled deletions and rotations", ALWAYS, gets_destroyed).at(Phase::Later)
        }
        Kind::Tombstone => Row::new("tombstones of destroyed keys", ALWAYS, |site| {
            succeeds(format!("key tombstone {}", site.read("destroyed")))
        })
        .at(Phase::Held),
        Kind::Role => Row::new("roles", ALWAYS, |site| {
            let name = site.new_client();
            create_role(site, &name);
            site.run(&format!("principal set-roles {name} --role {name}"));
            succeeds_as(name, USE)
        }),
        Kind::AccessSettings => Row::new("the access settings", ALWAYS, |_| {
            is_refused("operator".to_owned(), "access set --no-approvers", "approval approve")
        }),
        Kind::Approval => Row::new("open approval requests", ALWAYS, |site| {
            let id = site.ask("key-user", "access request auditor --for 1h --reason open");
            succeeds_as("auditor".to_owned(), &format!("approval approve {id} --yes"))
        }),
        Kind::Residency => Row::new("residency rules", ALWAYS, |site| {
            let rule = "[residency.home]\nregions = [\"a\", \"b\"]\ntag = { data = \"home\" }\n";
            site.apply(rule);
            site.run("key create --alias pinned --tag data=home");
            is_refused("dev".to_owned(), "key untag pinned --tag data", "residency rule home")
        }),
        Kind::Link => Row::new("links", after_recovery_or_theft(ADD_LINK), |_| {
            probe(|site| {
                let [own, _] = site.link_states();
                require(own != "suspended", own)
            })
        }),
        Kind::SyncTask => {
            Row::new("changes that wait for a link", ALWAYS, delay_change).at(Phase::Relinked)
        }
        Kind::CertificateEntry => Row::new("the inventory of certificates", ALWAYS, |site| {
            let name = site.new_client();
            site.attempt_as(&name, "certificate renew").unwrap();
            prints("certificate list", name)
        }),
        Kind::IssuingCa => Row::new("the issuing CA", after_theft(ENABLE_CA), |site| {
            succeeds_as(site.new_client(), "certificate renew")
        }),
        Kind::Issuer => {
            Row::new("OIDC issuers", ALWAYS, |site| prints("issuer list", new_workload(site)))
        }
        Kind::RoleTrusts => Row::new("trusts of roles", ALWAYS, |site| {
            let workload = new_workload(site);
            succeeds(login(site, &workload))
        }),
        Kind::Account => Row::new("further accounts, with their people and keys", ALWAYS, |site| {
            let name = new_account(site);
            let user = format!("{name}.kim");
            site.run(&format!("pki issue client {user} --dir pki --days 1"));
            let roles = "--role key-administrator --role key-user";
            site.attempt_as(&format!("{name}.ada"), &format!("principal create {user} {roles}"))
                .unwrap();
            site.attempt_as(&user, "key create --alias app").unwrap();
            site.write("plain", "hello");
            site.attempt_as(&user, &format!("encrypt app --in plain --out {name}.enc")).unwrap();
            succeeds_as(user, &format!("decrypt --in {name}.enc"))
        }),
        Kind::AccountIndex => Row::new("the names that accounts have taken", ALWAYS, |site| {
            let line = format!("principal create {}.kim --role key-user", new_account(site));
            is_refused("operator".to_owned(), &line, "belong to the account")
        }),
        Kind::StoredKey => Row::new("stored keys", after_theft(REPLACE_KEYS), |site| {
            let key = site.new_key();
            let id = new_stored_key(site, &key);
            succeeds(format!("stored-key describe {key} --id {id}"))
        }),
        Kind::StoredKeyName => Row::new("the names of stored keys", ALWAYS, |site| {
            let key = site.new_key();
            let id = new_stored_key(site, &key);
            prints(&format!("stored-key describe {key} --name disk"), id)
        }),
        Kind::Removals => {
            Row::new("removals, which end earlier approval requests", ALWAYS, |site| {
                let name = site.new_client();
                let [used, kept] = ["used", "kept"]
                    .map(|it| format!("access request auditor --for 1h --reason {it}"));
                let id = site.ask(&name, &kept);
                site.approve("auditor", &site.ask(&name, &used));
                site.attempt_as(&name, &used).unwrap();
                site.attempt_as(&name, "access end auditor").unwrap();
                is_refused("auditor".to_owned(), &format!("approval approve {id} --yes"), "is open")
            })
        }
        Kind::KeyStore => Row::new(
            "key stores, with their PINs and all their secrets, on the same or a cloned token",
            after_theft(CHANGE_PIN),
            change_default_secret,
        ),
        Kind::KeyStoreKey => Row::new("the number of keys in a key store", ALWAYS, count_keys),
        Kind::Services => Row::new("services with a managed key", ALWAYS, |site| {
            site.run("service register s3 --principal key-user");
            site.write("plain", "hello");
            succeeds_as("key-user".to_owned(), "encrypt alias/aws/s3 --in plain --out managed")
        }),
    }
}

/// Creates an account whose operator `NAME.ada` has a certificate, and returns the name.
fn new_account(site: &mut Site) -> String {
    let name = site.new_name();
    site.run(&format!("account create {name} --operator {name}.ada --operator {name}.ben"));
    site.run(&format!("pki issue client {name}.ada --dir pki --days 1"));
    name
}

fn prove_share(site: &Site, number: usize) -> String {
    format!("operator prove --share-file {}", site.cluster.share_file(number).display())
}

/// The addition of `n4` breaks off after its admission, because `n4` expects another domain.
fn admit_node(site: &mut Site) -> Probe {
    let mut node = spare_node(&site.cluster.pki(), &site.path("n4"), "n4");
    node.env = site.cluster.node("n3").env.clone();
    for file in ["n4/n4.pem", "n4/n4.key"] {
        fs::remove_file(site.path(file)).unwrap();
    }
    site.run("pki issue node n4 --host 127.0.0.1 --region b --days 1 --dir pki --out n4");
    let config = site.read("n4/conclave.toml");
    site.write("n4/conclave.toml", format!("domain_id = \"{}\"\n{config}", "ab".repeat(16)));
    let add = with_shares(&site.cluster, &format!("node add n4={}", node.peer));
    site.cluster.nodes.push(node);
    site.cluster.restart("n4");
    let error = site.attempt(&add).unwrap_err();
    assert_eq!(site.node_status("n4")["role"], "admitted", "{error}");
    site.cluster.kill("n4");
    probe(|site| require(site.node_status("n4")["role"] == "admitted", "n4 is unknown"))
}

/// This domain has no backup job, so the key waits until the operators lower the mode. Only a
/// restore ends the wait earlier, because its backup has the material.
fn create_waiting_key(site: &mut Site) -> Probe {
    // The command would refuse this mode without a repository.
    let request = SetBackupJournalRequest { mode: "require".to_owned(), adopt: false };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let set = async || KmsClient::new(site.channel()).set_backup_journal(request.clone()).await;
    eventually(|| runtime.block_on(set()).map_err(|error| error.to_string())).unwrap();
    let describe = format!("key describe {}", site.new_key());
    probe(move |site| {
        let reaches = |state: &str| {
            eventually(|| {
                let key = site.json(&describe);
                require(key["state"] == state, key)
            })
        };
        let under_require = reaches(if site.backup.is_empty() { "Creating" } else { "Enabled" });
        site.run("backup journal set follow");
        under_require.and(reaches("Enabled"))
    })
}

/// Without its cursor, a target would get the first event again.
fn move_cursor(site: &mut Site) -> Probe {
    eventually(|| {
        let status = site.json("audit status");
        require(status["targets"][1]["acknowledged"].as_u64() > Some(0), status)
    })
    .unwrap();
    let events = ship_audit_entry(site).unwrap();
    let parsed = events.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let first = parsed.min_by_key(|event| event["eventTime"].to_string()).unwrap();
    let id = first["eventID"].as_str().unwrap().to_owned();
    let copies = events.matches(&id).count();
    probe(move |site| {
        require(ship_audit_entry(site)?.matches(&id).count() == copies, "shipped again")
    })
}

fn deny_encryption(site: &mut Site) -> Probe {
    let root = json!({ "AWS": "arn:aws:iam::000000000000:root" });
    let allow = json!({ "Effect": "Allow", "Principal": root, "Action": "kms:*", "Resource": "*" });
    let deny =
        json!({ "Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [allow, deny] });
    site.write("policy.json", policy.to_string());
    let key = site.new_key();
    site.run(&format!("key policy put {key} --in policy.json"));
    let encrypt = format!("encrypt {key} --in policy.json");
    is_refused("key-user".to_owned(), &encrypt, "AccessDenied")
}

/// Changes a shared setting of a key while the domain of its replica is down.
fn delay_change(site: &mut Site) -> Probe {
    let key = replicate(&site.cluster, OTHER).unwrap();
    site.stop_other_domain();
    site.run(&format!("key rotation enable {key} --days 123"));
    probe(move |site| {
        eventually(|| {
            let rotation = attempt_at(site.other(), &format!("key rotation status {key}"))?;
            require(rotation.contains("123 days"), rotation)
        })
    })
}
