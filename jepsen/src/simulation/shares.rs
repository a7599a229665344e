//! The messages with which processes collect shares and deal a new root key.

use std::sync::Arc;

use conclave_kms::{AdminAction, AdminStep, Caller};
use conclave_proto::record::{DomainKeys, Members};
use conclave_seal::exchange::{Participants, request_share};
use conclave_seal::members::recipients;
use conclave_seal::{DealingInputs, OperatorKeyRecord, RaftId, SealKind, ShareEpoch, dealing};
use conclave_store::{BlobDigest, Kind, RecordId, View};
use futures::future::{join_all, ready};
use prost::Message;

use super::executor::{rng, sleep_ms};
use super::keys::{Keys, dealings, entropy, record};
use super::process::{Peer, Process, RPC_TIMEOUT};

/// Follows the records, and collects the shares that the seal wants.
pub(super) async fn keep_open(process: Arc<Process>) {
    loop {
        process.with_state(Keys::follow);
        let wanted: Vec<_> = process
            .peer
            .keys
            .with(|it| it.seal.dealings_to_collect().into_iter().cloned().collect());
        for mut epoch in wanted {
            rng().shuffle(&mut epoch.holders);
            for holder in &epoch.holders {
                collect_share(&process.peer, &epoch, holder.raft_id).await;
            }
        }
        sleep_ms(rng().u64(20..250)).await;
    }
}

async fn collect_share(peer: &Peer, epoch: &ShareEpoch, releaser: RaftId) -> Option<()> {
    let Peer { world, host, keys } = peer;
    let (requester, link) = (RaftId(*host), (*host, releaser.0));
    if keys.with(|it| it.roots.contains(epoch.number)) {
        return None;
    }
    let challenge = move |it: &mut Keys| it.releaser.challenge(requester, &it.seal, 0).ok();
    let nonce = world
        .network
        .call(link, RPC_TIMEOUT, move |it| ready(it.peer.keys.with(challenge)))
        .await?;
    let (pending, request) = keys.with(|it| {
        let own = it.seal.own_share(epoch.number)?;
        Some(request_share(
            own,
            it.domain,
            epoch.number,
            Participants { requester, releaser },
            &nonce,
            &mut entropy(),
        ))
    })?;
    let release = move |it: &mut Keys| it.release_share(&request);
    let response =
        world.network.call(link, RPC_TIMEOUT, |it| ready(it.peer.keys.with(release))).await?;
    let share = pending.receive(&response, epoch).expect("the releaser is honest");
    keys.with(|it| {
        let effects = it.seal.on_share_received(releaser, epoch.number, share);
        it.carry_out(effects.expect("the share belongs to the dealing"));
    });
    Some(())
}

/// Reserves a share epoch, delivers the shares, and commits the dealing. `None`: a fault or another dealing came between.
pub(super) async fn rotate_root(process: Arc<Process>, caller: Caller) -> Option<()> {
    let store = process.machine.store.with(|it| it.clone());
    let members = Members::decode(&record(&store, Kind::Members)[..]).ok()?.members;
    let inputs = DealingInputs {
        epochs: dealings(&store).epochs,
        domain_keys: DomainKeys::decode(&record(&store, Kind::DomainKeys)[..]).ok()?,
        operator: OperatorKeyRecord::parse(&record(&store, Kind::OperatorKey)).ok()?,
    };
    let step = |counter: &[u8], writes| {
        let guards =
            DealingInputs::RECORDS.map(RecordId::singleton).map(|id| (id, store.guard(&id)));
        let counter =
            (RecordId::singleton(Kind::ShareCounter), Some(BlobDigest::of(counter).guard()));
        let guards = guards.into_iter().chain([counter]).collect();
        let (resources, parameters) = Default::default();
        AdminStep { action: AdminAction::RotateRoot, resources, parameters, guards, writes }.into()
    };

    let counter = record(&store, Kind::ShareCounter);
    let (number, reservation) = dealing::reserve_epoch(&counter, &inputs.epochs).ok()?;
    let (reserved, reply) =
        process.execute(&caller, &step(&counter, vec![reservation.clone()])).await?;
    reply.ok()?;

    let recipients = recipients(&members).ok()?;
    let dealt = process.with_state(|keys, store| {
        dealing::prepare(
            keys.keyring(store)?,
            &inputs,
            &dealing::DealingParams::new(number, &recipients),
            &mut entropy(),
        )
        .ok()
    })?;
    let mut deliveries = Vec::new();
    for delivery in &dealt.deliveries {
        let (to, request) = (delivery.to, delivery.to_request(&dealt.plan()));
        deliveries.push(process.peer.call_open(to.0, RPC_TIMEOUT, move |member| async move {
            member.wait_applied(reserved.log_index.0).await;
            member.with_state(|keys, store| keys.store_share(&request, store))?;
            Some((to, SealKind::Pkcs11))
        }));
    }
    let acknowledged = join_all(deliveries).await.into_iter().flatten().collect();

    let commit = step(reservation.blob()?, dealt.writes(&acknowledged, false).ok()?);
    process.execute(&caller, &commit).await?.1.ok().map(drop)
}
