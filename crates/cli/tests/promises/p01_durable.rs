//! In the mode `require`, the repository and the operator shares decrypt every acknowledged
//! ciphertext, and bring back every change that was acknowledged as saved, whenever the nodes and
//! their disks are lost.
//!
//! `CONCLAVE_JOURNAL_KILLS` sets the number of losses, and `CONCLAVE_FAULT_SEED` their moments.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_client::{Client, ClientError};
use conclave_proto::v1::DisableKeyRequest;
use parking_lot::Mutex;

use crate::harness::faults::SeededRng;
use crate::harness::journal::{Ciphertext, Site, create_key, encrypt, rotate};
use crate::harness::load::client;
use crate::harness::workers::{Worker, Workers};
use crate::harness::{LONG, count_from, run, wait_for};

const CLIENTS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Spreads the kills over several rounds of the leader's loop.
const DELAY_MS_MAX: u64 = 1_000;

#[test]
fn every_acknowledged_ciphertext_survives_the_sudden_loss_of_all_disks() {
    let mut site = Site::with_any_repository(3);
    site.turn_on("require");
    let mut random = SeededRng::new();
    let mut all: Vec<Ciphertext> = Vec::new();
    let mut saved_changes = 0;
    for round in 0..count_from("CONCLAVE_JOURNAL_KILLS", 1) {
        // Each restore adds a domain key, and a domain holds only 16.
        if round % 4 == 0 {
            wait_for("the re-encryption", 3 * LONG, || {
                site.cluster.status()?["older_domain_keys"][0].is_null().then_some(())
            });
        }
        if round > 0 {
            site.cluster.restart("n2");
            site.cluster.restart("n3");
            run(&mut site.cluster.add_command(&["n2", "n3"]));
            site.cluster.set_endpoints(&["n1", "n2", "n3"]);
            site.members = site.cluster.names();
        }
        let acknowledged = Arc::<Mutex<Vec<Ciphertext>>>::default();
        let disabled = Arc::<Mutex<Vec<Ciphertext>>>::default();
        let clients = Workers::start(CLIENTS, |worker| {
            let client = client(&site.cluster, worker.number, CALL_TIMEOUT);
            let restored = all.iter().rev().nth(worker.number).map(|it| it.key.clone());
            use_keys(worker, client, restored, Arc::clone(&acknowledged), Arc::clone(&disabled))
        });
        // Every third kill comes at once, and may precede the backup after the change of members.
        if round % 3 != 2 {
            clients.wait_for_more(2 * CLIENTS as u64);
        }
        match round % 4 {
            1 => {
                site.kill(&site.cluster.leader());
                clients.wait_for_more(1);
            }
            2 => _ = site.call("operator rotate-domain-key"),
            3 => {
                site.deal(&format!("shares-{round}"));
                // The new shares open only a later backup.
                wait_for("a backup", LONG, || {
                    (site.call("backup journal status")["awaits_backup"] == false).then_some(())
                });
            }
            _ => {}
        }
        std::thread::sleep(Duration::from_millis(random.below(DELAY_MS_MAX)));
        site.destroy();
        drop(clients);

        let report = site.restore(&[]);
        assert!(report["journal"]["replay"]["gap"].is_null(), "{report}");
        let disabled = std::mem::take(&mut *disabled.lock());
        assert!(site.states(&disabled).iter().all(|state| state == "Disabled"));
        saved_changes += disabled.len();
        let acknowledged = std::mem::take(&mut *acknowledged.lock());
        println!("round {round}: {} ciphertexts", acknowledged.len());
        site.assert_decrypts(&acknowledged);
        all.extend(acknowledged);
    }
    println!("{saved_changes} keys were disabled");
    assert!(saved_changes > 0);
    let versions = site.assert_decrypts(&all);
    let keys: BTreeSet<_> = all.iter().map(|it| &it.key).collect();
    println!("{} ciphertexts under {} versions of {} keys", all.len(), versions.len(), keys.len());
    assert!(versions.len() > keys.len(), "no ciphertext was under a rotated key");
}

/// Creates, rotates, uses and disables keys until the test cancels it. Calls may fail, because the nodes die
/// and because a key may still be `Creating`.
async fn use_keys(
    worker: Worker,
    client: Client,
    mut previous: Option<String>,
    acknowledged: Arc<Mutex<Vec<Ciphertext>>>,
    disabled: Arc<Mutex<Vec<Ciphertext>>>,
) {
    let keep = |result: Result<Ciphertext, ClientError>| acknowledged.lock().extend(result);
    while !worker.is_stopped() {
        if let Some(key) = &previous {
            let _ = rotate(&client, key).await;
            keep(encrypt(&client, key).await);
        }
        let Ok(created) = create_key(&client).await else { continue };
        keep(encrypt(&client, &created).await);
        // The rotation is older than the new key, and so is usually saved by now.
        if let Some(key) = previous.replace(created) {
            let Ok(last) = encrypt(&client, &key).await else { continue };
            keep(Ok(last.clone()));
            if disable(&client, key).await {
                disabled.lock().push(last);
            }
        }
        worker.count(1);
    }
}

/// Returns whether the change is acknowledged as saved.
async fn disable(client: &Client, key_id: String) -> bool {
    let is_saved = Arc::new(Mutex::new(true));
    let flag = Arc::clone(&is_saved);
    let client = client.on_unsaved_change(move || *flag.lock() = false);
    client.disable_key(DisableKeyRequest { key_id }).await.is_ok() && *is_saved.lock()
}
