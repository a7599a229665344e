//! In the mode `require`, the repository and the operator shares decrypt every acknowledged
//! ciphertext, whenever the nodes and their disks are lost.
//!
//! `CONCLAVE_JOURNAL_KILLS` sets the number of losses, and `CONCLAVE_FAULT_SEED` their moments.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_client::{Client, ClientError};
use parking_lot::Mutex;

use crate::harness::faults::SeededRng;
use crate::harness::journal::{Ciphertext, Site, create_key, encrypt, rotate};
use crate::harness::load::client;
use crate::harness::workers::{Worker, Workers};
use crate::harness::{count_from, run};

const CLIENTS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Spreads the kills over several rounds of the leader's loop.
const DELAY_MS_MAX: u64 = 1_000;

#[test]
fn every_acknowledged_ciphertext_survives_the_sudden_loss_of_all_disks() {
    let mut site = Site::with_folder(3, &[]);
    site.turn_on("require");
    let mut random = SeededRng::new();
    let mut all: Vec<Ciphertext> = Vec::new();
    for round in 0..count_from("CONCLAVE_JOURNAL_KILLS", 1) {
        if round > 0 {
            site.cluster.restart("n2");
            site.cluster.restart("n3");
            run(&mut site.cluster.add_command(&["n2", "n3"]));
            site.cluster.set_endpoints(&["n1", "n2", "n3"]);
            site.members = site.cluster.names();
        }
        let acknowledged = Arc::<Mutex<Vec<Ciphertext>>>::default();
        let clients = Workers::start(CLIENTS, |worker| {
            let client = client(&site.cluster, worker.number, CALL_TIMEOUT);
            let restored = all.iter().rev().nth(worker.number).map(|it| it.key.clone());
            use_keys(worker, client, restored, Arc::clone(&acknowledged))
        });
        // Every third kill comes at once, and may precede the backup after the change of members.
        if round % 3 != 2 {
            clients.wait_for_more(2 * CLIENTS as u64);
        }
        std::thread::sleep(Duration::from_millis(random.below(DELAY_MS_MAX)));
        site.destroy();
        drop(clients);

        site.restore(&[]);
        let acknowledged = std::mem::take(&mut *acknowledged.lock());
        println!("round {round}: {} ciphertexts", acknowledged.len());
        site.assert_decrypts(&acknowledged);
        all.extend(acknowledged);
    }
    let versions = site.assert_decrypts(&all);
    let keys: BTreeSet<_> = all.iter().map(|it| &it.key).collect();
    println!("{} ciphertexts under {} versions of {} keys", all.len(), versions.len(), keys.len());
    assert!(versions.len() > keys.len(), "no ciphertext was under a rotated key");
}

/// Creates, rotates and uses keys until the test cancels it. Calls may fail, because the nodes die
/// and because a key may still be `Creating`.
async fn use_keys(
    worker: Worker,
    client: Client,
    mut previous: Option<String>,
    acknowledged: Arc<Mutex<Vec<Ciphertext>>>,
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
            keep(encrypt(&client, &key).await);
        }
        worker.count(1);
    }
}
