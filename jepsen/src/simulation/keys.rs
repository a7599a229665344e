//! The real seal of one process, with an HSM that stores shares as they are.

use conclave_crypto::{HpkePrivateKey, Key, SeededEntropy};
use conclave_proto::peer::{ReleaseShareRequest, ReleaseShareResponse, StoreShareRequest};
use conclave_proto::record::ShareCounter;
use conclave_seal::exchange::ShareReleaser;
use conclave_seal::proof::HeldRoots;
use conclave_seal::{
    DealingState, DomainId, EpochNumber, Keyring, NodeSeal, RaftId, SealEffect, ShareEpochs,
    StoredShare, WrappedShare, delivery,
};
use conclave_store::{BlobDigest, Kind, MemoryStore, RecordId, View};
use prost::Message;

use super::disk::Disk;
use super::executor::{Host, Shared, rng};

pub(super) struct Keys {
    pub(super) domain: DomainId,
    pub(super) seal: NodeSeal,
    pub(super) releaser: ShareReleaser,
    pub(super) roots: HeldRoots,
    id: RaftId,
    keyring: Option<Keyring>,
    disk: Shared<Disk>,
    /// The records that the seal knows.
    seen: [Option<BlobDigest>; 2],
}

impl Keys {
    /// Reads and unwraps the shares on the disk.
    pub(super) fn load(domain: DomainId, host: Host, disk: Shared<Disk>) -> Self {
        let id = RaftId(host);
        let files = disk.with(|it| it.shares.clone());
        let shares = files.values().map(|file| StoredShare::parse(file).expect("a whole file"));
        let seal = NodeSeal::new(domain, id, format!("n{host}"), shares);
        let releaser = ShareReleaser::new(domain, id, Key::generate(&mut entropy()));
        let (roots, keyring, seen) = Default::default();
        let mut keys = Self { domain, seal, releaser, roots, id, keyring, disk, seen };
        while let Some(share) = keys.seal.next_share_to_unwrap().cloned() {
            let effects = keys.seal.on_hsm_unwrapped(share.epoch, share.wrapped());
            keys.carry_out(effects.expect("the node has stored its own share"));
        }
        keys
    }

    /// Tells the seal about new dealings in the records.
    pub(super) fn follow(&mut self, store: &MemoryStore) {
        let digests = [Kind::ShareEpoch, Kind::ShareCounter]
            .map(|kind| store.digest(&RecordId::singleton(kind)));
        if std::mem::replace(&mut self.seen, digests) == digests {
            return;
        }
        let dealings = dealings(store);
        let mut effects = self.seal.on_epochs_changed(dealings.epochs.clone());
        effects.extend(self.seal.drop_abandoned_shares(&dealings));
        self.carry_out(effects);
        self.roots.retain(|epoch| self.seal.stored_share(epoch).is_some());
    }

    /// The keyring for the present records. `None`: the node is sealed, or has not caught up with its root keys.
    pub(super) fn keyring(&mut self, store: &MemoryStore) -> Option<&Keyring> {
        if !self.keyring.as_ref().is_some_and(|it| it.knows_domain_keys_of(store)) {
            self.keyring =
                self.roots.newest_first().find_map(|(_, root)| Keyring::open(root, store).ok());
        }
        self.keyring.as_ref()
    }

    /// Stores the share of the dealing that the records have reserved last.
    pub(super) fn store_share(
        &mut self,
        request: &StoreShareRequest,
        store: &MemoryStore,
    ) -> Option<()> {
        self.follow(store);
        let opened = delivery::decrypt_store_request(
            request,
            &enrolment_key(self.id.0),
            self.domain,
            self.id,
        );
        let (own, plan) = opened.expect("the delivery is for this node");
        let (epoch, root, entropy) = (plan.dealing.number, own.root.duplicate(), &mut entropy());
        if epoch != dealings(store).last_dealt {
            return None;
        }
        let wrapped =
            WrappedShare::from_hsm(self.domain, epoch, own.share.x, own.share.y.expose().to_vec());
        let mut stored =
            StoredShare::new((wrapped, &own), plan, self.id, &Key::generate(entropy), entropy);
        stored.log_index = store.applied().0;
        let effects = self.seal.store_share(stored, own).ok()?;
        self.carry_out(effects);
        self.seal.adopt_root(epoch, &root).then(|| self.roots.insert(epoch, root))
    }

    pub(super) fn release_share(
        &self,
        request: &ReleaseShareRequest,
    ) -> Option<ReleaseShareResponse> {
        let release = self.releaser.check(request, &self.seal, 0).ok()?;
        let own = self.seal.own_share(release.epoch())?;
        release.respond(own, &mut entropy()).ok()
    }

    pub(super) fn carry_out(&mut self, effects: Vec<SealEffect>) {
        for effect in effects {
            match effect {
                SealEffect::PersistShare { epoch, bytes } => {
                    drop(self.disk.with(|it| it.shares.insert(epoch, bytes)))
                }
                SealEffect::DeleteShare { epoch } => {
                    drop(self.disk.with(|it| it.shares.remove(&epoch)))
                }
                SealEffect::Opened { epoch, root } => self.roots.insert(epoch, root),
                SealEffect::DropKeyring => panic!("a member has lost its place in the dealing"),
            }
        }
    }
}

pub(super) fn entropy() -> SeededEntropy {
    SeededEntropy::from_number(rng().u64(..))
}

pub(super) fn enrolment_key(host: Host) -> HpkePrivateKey {
    HpkePrivateKey::generate(&mut SeededEntropy::from_number(host))
}

/// A public record that each domain has.
pub(super) fn record(store: &MemoryStore, kind: Kind) -> Vec<u8> {
    store.blob(&RecordId::singleton(kind)).ok().flatten().expect("an initialized domain").to_vec()
}

pub(super) fn dealings(store: &MemoryStore) -> DealingState {
    let counter = ShareCounter::decode(&record(store, Kind::ShareCounter)[..]);
    DealingState {
        epochs: ShareEpochs::parse(&record(store, Kind::ShareEpoch)).expect("a valid record"),
        last_dealt: EpochNumber(counter.expect("a valid record").last_dealt),
        log_index: store.applied().0,
    }
}
