//! Open nodes prove to each other that they are open. [`conclave_seal::proof`] has the frames.
//!
//! A node is *open* while it holds a root key of the domain, and *sealed* otherwise. A TLS
//! certificate is not enough to take part in Raft, because an attacker with a node's disk and TLS key
//! could then vote. So after the TLS handshake, both ends of a peer connection send two proofs,
//! bound to the connection by the TLS exporter:
//!
//! 1. A *frame* with a MAC under each root key of the sender. Root keys are numbered by *epoch*,
//!    and a node holds several keys while the members change to a new key. One common key is
//!    enough.
//! 2. A signature by the domain's *identity key*. A node without a current root key, such as a
//!    removed node, can still verify the signature.
//!
//! The dialer and the peer listener call `exchange_proofs`, and check the `PeerProof` with
//! `accepts`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use conclave_crypto::Key;
use conclave_pki::{domain, peer_identity};
use conclave_planted_bugs::Bug;
use conclave_seal::proof::{Binding, EXPORTER_LABEL, FRAME_LEN, HeldRoots, member_proof};
use conclave_seal::rules::{DoubtfulName, demands_newest_root};
use conclave_seal::{DomainId, EpochNumber, IdentityKey};
use conclave_store::BlobDigest;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::peer::certificate_statuses::CertificateStatuses;
use crate::peer::regions::AllowedRegions;

/// The limit on concurrent calls that need no proof, for each connection. Each unfinished call
/// holds memory, and any node certificate can call. Honest nodes make one such call at a time on a
/// connection.
const CALLS_WITHOUT_PROOF_MAX: usize = 4;

/// The root keys of this node, with which it proves to be open, and checks the proofs of others.
pub(crate) struct Credentials {
    name: String,
    roots: RwLock<HeldRoots>,
    /// The identity key of the domain, while this node is open.
    identity: RwLock<Option<IdentityKey>>,
    /// Counts the changes of `roots`.
    version: AtomicU64,
    /// Cancelled when this node is sealed, to close all connections with its proof.
    open: Mutex<CancellationToken>,
    /// The names that a removed machine may have had, each with the newest share epoch.
    doubtful_names: RwLock<BTreeMap<String, (DoubtfulName, EpochNumber)>>,
    /// The regions whose nodes may have the root key.
    pub(crate) regions: AllowedRegions,
    /// What the records say about the certificates of others.
    pub(crate) statuses: CertificateStatuses,
    /// The number of connections on which a peer falsely claimed to be open.
    pub(crate) false_proofs: AtomicU64,
    /// The certificate serial of the last false proof, by node name.
    false_proof_serials: Mutex<BTreeMap<String, String>>,
}

impl Credentials {
    /// Creates the empty credentials of a sealed node.
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            roots: RwLock::default(),
            identity: RwLock::default(),
            version: AtomicU64::new(1),
            open: Mutex::default(),
            doubtful_names: RwLock::default(),
            regions: AllowedRegions::default(),
            statuses: CertificateStatuses::default(),
            false_proofs: AtomicU64::new(0),
            false_proof_serials: Mutex::default(),
        }
    }

    /// The name in this node's certificate.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Adds a root key. Returns whether the key is new here.
    pub(crate) fn insert(&self, epoch: EpochNumber, root: Key) -> bool {
        let mut roots = self.roots_mut();
        let is_new = !roots.contains(epoch);
        roots.insert(epoch, root);
        is_new
    }

    /// Wipes the root keys of obsolete epochs.
    pub(crate) fn retain(&self, is_valid: impl Fn(EpochNumber) -> bool) {
        self.roots_mut().retain(is_valid);
    }

    /// Wipes the root key of a dealing that can never be committed.
    pub(crate) fn remove(&self, epoch: EpochNumber) {
        self.roots_mut().remove(epoch);
    }

    /// Sets the names for which this node may demand the root key of `newest` or later, because a
    /// removed node's root key stays valid while the next dealing is pending.
    pub(crate) fn set_doubtful_names(
        &self,
        names: impl Iterator<Item = (String, DoubtfulName)>,
        newest: EpochNumber,
    ) {
        *self.doubtful_names.write() = names.map(|(name, doubt)| (name, (doubt, newest))).collect();
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    /// Sets the identity key of the domain. Removed nodes recognize this node by the key.
    pub(crate) fn set_identity_key(&self, identity: IdentityKey) {
        *self.identity.write() = Some(identity);
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    /// A copy of the identity key, while this node is open.
    pub(crate) fn identity_key(&self) -> Option<IdentityKey> {
        self.identity.read().as_ref().map(IdentityKey::duplicate)
    }

    pub(crate) fn wipe_keys(&self) {
        *self.identity.write() = None;
        *self.roots_mut() = HeldRoots::default();
    }

    /// Wipes all keys and closes the peer connections. Called when the node is sealed.
    pub(crate) fn wipe_and_disconnect(&self) {
        self.wipe_keys();
        let mut open = self.open.lock();
        std::mem::take(&mut *open).cancel();
    }

    pub(crate) fn roots(&self) -> RwLockReadGuard<'_, HeldRoots> {
        self.roots.read()
    }

    fn roots_mut(&self) -> RwLockWriteGuard<'_, HeldRoots> {
        let roots = self.roots.write();
        self.version.fetch_add(1, Ordering::SeqCst);
        roots
    }

    /// Increases with each change of the keys or of the former members.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    /// Whether the sender of `proof` holds a root key of this node. A sealed node accepts no
    /// sender.
    pub(crate) fn accepts(&self, proof: &PeerProof) -> bool {
        let version = self.version();
        if proof.accepted_in.load(Ordering::Relaxed) == version
            || Bug::SealedVoteCounted.is_active()
        {
            return true;
        }
        let accepts = self.accepts_in_epochs(proof, |_| true);
        if accepts {
            proof.accepted_in.store(version, Ordering::Relaxed);
        }
        accepts
    }

    /// Like [`Self::accepts`], but only with the root keys of the selected epochs.
    pub(crate) fn accepts_in_epochs(
        &self,
        proof: &PeerProof,
        is_valid: impl Fn(EpochNumber) -> bool,
    ) -> bool {
        let PeerProof { frame, exporter, from_client, name, .. } = proof;
        let binding = Binding { exporter, from_client: *from_client, name };
        let doubt = self.doubtful_names.read().get(name).copied();
        let serves = self.identity.read().is_some();
        let roots = self.roots();
        let demanded = doubt
            .filter(|(doubt, newest)| demands_newest_root(*doubt, roots.contains(*newest), serves));
        let is_valid =
            |epoch| demanded.is_none_or(|(_, newest)| epoch >= newest) && is_valid(epoch);
        roots.proves_open(frame, &binding, is_valid)
    }

    /// Exchanges proofs with the node `peer`, before any other byte. The returned future completes
    /// when this node is sealed, and the caller must then close the connection.
    ///
    /// # Errors
    /// If the connection breaks.
    pub(crate) async fn exchange_proofs(
        &self,
        stream: &mut TlsStream<TcpStream>,
        peer: &str,
    ) -> io::Result<(PeerProof, WaitForCancellationFutureOwned)> {
        let dialled = matches!(stream, TlsStream::Client(_));
        let exporter = match stream {
            TlsStream::Client(stream) => {
                stream.get_ref().1.export_keying_material([0; 32], EXPORTER_LABEL, None)
            }
            TlsStream::Server(stream) => {
                stream.get_ref().1.export_keying_material([0; 32], EXPORTER_LABEL, None)
            }
        };
        let exporter = exporter.map_err(io::Error::other)?;
        // Clone the token before building the frame, so a wipe in between closes this connection.
        let open = self.open.lock().clone();
        let own = Binding { exporter: &exporter, from_client: dialled, name: &self.name };
        let proofs = {
            let identity = self.identity.read();
            let domain_proof = identity.as_ref().map(|identity| identity.sign(&member_proof(&own)));
            let domain_proof = domain::encode_proof(&domain_proof.unwrap_or_default());
            [&self.roots().frame(&own)[..], &domain_proof].concat()
        };
        stream.write_all(&proofs).await?;
        stream.flush().await?;
        let mut frame = [0; FRAME_LEN];
        stream.read_exact(&mut frame).await?;
        let keys = usize::from(stream.read_u8().await?);
        let mut domain_proof = vec![0; keys * domain::SIGNED_KEY_LEN];
        stream.read_exact(&mut domain_proof).await?;
        let (name, accepted_in) = (peer.to_owned(), AtomicU64::new(0));
        let from_client = !dialled;
        let member_in = Mutex::default();
        let calls_without_proof = Arc::new(Semaphore::new(CALLS_WITHOUT_PROOF_MAX));
        let proof = PeerProof {
            frame,
            domain_proof,
            exporter,
            from_client,
            name,
            accepted_in,
            member_in,
            calls_without_proof,
        };
        // Only an open node can judge a proof.
        let is_open = !self.roots().is_empty();
        if is_open && proof.claims_root_key() && !self.accepts(&proof) {
            self.record_false_proof(stream);
        }
        Ok((proof, open.cancelled_owned()))
    }

    fn record_false_proof(&self, stream: &TlsStream<TcpStream>) {
        self.false_proofs.fetch_add(1, Ordering::Relaxed);
        if let Some(Ok(peer)) = stream.get_ref().1.peer_certificates().map(peer_identity) {
            let mut serials = self.false_proof_serials.lock();
            serials.insert(peer.name().to_owned(), peer.serial().to_owned());
        }
    }

    /// The serial of the certificate that last came with a false proof under the node name `name`.
    pub(crate) fn false_proof_serial(&self, name: &str) -> Option<String> {
        self.false_proof_serials.lock().get(name).cloned()
    }
}

/// The proof from the other end of a connection. Each call checks the proof again, because this
/// node may open or get a new root key during the connection.
#[derive(Debug)]
pub(crate) struct PeerProof {
    frame: [u8; FRAME_LEN],
    domain_proof: Vec<u8>,
    exporter: [u8; 32],
    from_client: bool,
    name: String,
    /// The version of the credentials that accepted this proof last.
    accepted_in: AtomicU64,
    member_in: Mutex<Option<MembershipVersion>>,
    /// The permits for calls of this connection that need no proof.
    pub(crate) calls_without_proof: Arc<Semaphore>,
}

/// The version of the credentials, and the digests of the records that name the members.
type MembershipVersion = (u64, [Option<BlobDigest>; 3]);

impl PeerProof {
    /// The version at the sender's last successful membership check.
    pub(crate) fn member_in(&self) -> Option<MembershipVersion> {
        *self.member_in.lock()
    }

    /// Caches a successful membership check.
    pub(crate) fn set_member_in(&self, state: MembershipVersion) {
        *self.member_in.lock() = Some(state);
    }

    /// Whether the sender has the identity key of `domain`, or a newer key. All open nodes have the
    /// key, and removed nodes may have kept a copy.
    pub(crate) fn proves_domain(&self, domain: DomainId) -> bool {
        let Self { domain_proof, exporter, from_client, name, .. } = self;
        let binding = Binding { exporter, from_client: *from_client, name };
        domain.verify_proof(domain_proof, &member_proof(&binding)).is_ok()
    }

    /// Whether the sender sent the empty proof of a sealed node.
    pub(crate) fn claims_sealed(&self) -> bool {
        self.domain_proof.is_empty() && !self.claims_root_key()
    }

    fn claims_root_key(&self) -> bool {
        self.frame.iter().any(|byte| *byte != 0)
    }
}
