//! The share exchange: a valid request, and every way to tamper with the request.

use conclave_crypto::Key;
use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::sharing::Share;
use conclave_proto::peer::ReleaseShareRequest;
use conclave_seal::exchange::{
    NONCE_VALID_MS, Nonce, Participants, ReleaseError, ShareReleaser, ShareRequest,
    ShareResponseError, request_share,
};
use conclave_seal::{DomainId, EpochNumber, NodeSeal, RaftId, ShareEpoch, ShareEpochs};

use crate::fixture::{DOMAIN, TestDomain};

const REQUESTER: RaftId = RaftId(1);
const RELEASER: RaftId = RaftId(2);
const PARTICIPANTS: Participants = Participants { requester: REQUESTER, releaser: RELEASER };

struct Exchange {
    epoch: ShareEpoch,
    epochs: ShareEpochs,
    seal: NodeSeal,
    root: conclave_crypto::Key,
    releaser: ShareReleaser,
    entropy: SeededEntropy,
}

impl Exchange {
    fn new() -> Self {
        let fixture = TestDomain::new(3, 1, 1);
        let (epochs, seal, init) = (fixture.epochs(), fixture.node(RELEASER.0), fixture.init);
        Self {
            epoch: init.epoch.clone(),
            epochs,
            seal,
            root: init.keyring.root().duplicate(),
            releaser: ShareReleaser::new(DOMAIN, RELEASER, Key::from_array(Box::new([6; 32]))),
            entropy: SeededEntropy::from_number(5),
        }
    }

    fn share(&self, of: RaftId) -> Share {
        self.epoch.derive_share(DOMAIN, &self.root, of).unwrap()
    }

    fn challenge(&mut self) -> Nonce {
        self.releaser.challenge(REQUESTER, &self.seal, 0).unwrap()
    }

    fn request(&mut self, nonce: &Nonce) -> (ShareRequest, ReleaseShareRequest) {
        let own = self.share(REQUESTER);
        request_share(&own, DOMAIN, self.epoch.number, PARTICIPANTS, nonce, &mut self.entropy)
    }

    fn check(&mut self, request: &ReleaseShareRequest) -> Result<(), ReleaseError> {
        self.releaser.check(request, &self.seal, 0).map(drop)
    }
}

#[test]
fn a_member_that_has_unwrapped_its_share_gets_the_releasers_share() {
    let mut exchange = Exchange::new();
    let nonce = exchange.challenge();
    let (pending, request) = exchange.request(&nonce);
    let release = exchange.releaser.check(&request, &exchange.seal, NONCE_VALID_MS - 1).unwrap();
    assert_eq!((release.participants(), release.epoch()), (PARTICIPANTS, EpochNumber(1)));
    let given = exchange.share(RELEASER);
    let response = release.respond(&given, &mut exchange.entropy).unwrap();
    let received = pending.receive(&response, &exchange.epoch).unwrap();
    assert!(received.x == given.x && received.y.ct_eq(&given.y));
    let root = exchange.epoch.combine(DOMAIN, &[received, exchange.share(REQUESTER)]).unwrap();
    assert!(root.ct_eq(&exchange.root));
}

#[test]
fn a_nonce_is_good_for_a_minute_and_for_its_requester_alone() {
    let mut exchange = Exchange::new();
    let nonce = exchange.challenge();
    let (_, request) = exchange.request(&nonce);
    assert_eq!(exchange.check(&request), Ok(()));
    let late = exchange.releaser.check(&request, &exchange.seal, NONCE_VALID_MS).map(drop);
    assert_eq!(late, Err(ReleaseError::Nonce));

    let nonce = exchange.challenge();
    let other = ReleaseShareRequest { requester: 3, ..exchange.request(&nonce).1 };
    assert_eq!(exchange.check(&other), Err(ReleaseError::Nonce));

    for made_up in [[7; 32], [0; 32]] {
        let (_, request) = exchange.request(&made_up);
        assert_eq!(exchange.check(&request), Err(ReleaseError::Nonce));
    }
    let short = ReleaseShareRequest { nonce: nonce[..8].to_vec(), ..request };
    assert_eq!(exchange.check(&short), Err(ReleaseError::Nonce));
}

/// The signature covers every field that selects the share or the recipient.
#[test]
fn a_proof_over_anything_else_is_refused() {
    type Tampering = fn(&mut Exchange, &Nonce) -> ReleaseShareRequest;
    let changes: [(&str, Tampering); 8] = [
        ("another member's share", |exchange, nonce| {
            let other = exchange.share(RaftId(3));
            request_share(
                &other,
                DOMAIN,
                EpochNumber(1),
                PARTICIPANTS,
                nonce,
                &mut exchange.entropy,
            )
            .1
        }),
        ("meant for another releaser", |exchange, nonce| {
            let participants = Participants { releaser: RaftId(3), ..PARTICIPANTS };
            let own = exchange.share(REQUESTER);
            request_share(&own, DOMAIN, EpochNumber(1), participants, nonce, &mut exchange.entropy)
                .1
        }),
        ("by another requester", |exchange, nonce| {
            let participants = Participants { requester: RaftId(3), ..PARTICIPANTS };
            let own = exchange.share(REQUESTER);
            let (_, request) = request_share(
                &own,
                DOMAIN,
                EpochNumber(1),
                participants,
                nonce,
                &mut exchange.entropy,
            );
            ReleaseShareRequest { requester: 1, ..request }
        }),
        ("of another domain", |exchange, nonce| {
            let own = exchange.share(REQUESTER);
            let domain = DomainId([1; 16]);
            request_share(&own, domain, EpochNumber(1), PARTICIPANTS, nonce, &mut exchange.entropy)
                .1
        }),
        ("of another epoch", |exchange, nonce| {
            let own = exchange.share(REQUESTER);
            let (_, request) = request_share(
                &own,
                DOMAIN,
                EpochNumber(2),
                PARTICIPANTS,
                nonce,
                &mut exchange.entropy,
            );
            ReleaseShareRequest { epoch: 1, ..request }
        }),
        ("another nonce", |exchange, nonce| {
            let (_, request) = exchange.request(&[0; 32]);
            ReleaseShareRequest { nonce: nonce.to_vec(), ..request }
        }),
        ("another HPKE key", |exchange, nonce| {
            let (_, request) = exchange.request(nonce);
            let (_, other) = exchange.request(nonce);
            ReleaseShareRequest { hpke_key: other.hpke_key, ..request }
        }),
        ("no signature", |exchange, nonce| ReleaseShareRequest {
            signature: Vec::new(),
            ..exchange.request(nonce).1
        }),
    ];
    for (what, change) in changes {
        let mut exchange = Exchange::new();
        let nonce = exchange.challenge();
        let request = change(&mut exchange, &nonce);
        assert_eq!(exchange.check(&request), Err(ReleaseError::Proof), "{what}");
    }
}

#[test]
fn a_non_holder_gets_neither_nonce_nor_share() {
    let mut exchange = Exchange::new();
    for nobody in [RaftId(0), RaftId(4), RELEASER] {
        let refused = exchange.releaser.challenge(nobody, &exchange.seal, 0);
        assert_eq!(refused.unwrap_err(), ReleaseError::NotAHolder { raft_id: nobody });
    }
    // The requester is removed between the challenge and the request.
    let others = [RaftId(2), RaftId(3)];
    let next = ShareEpoch::deal(DOMAIN, EpochNumber(2), &exchange.root, &others).unwrap();
    let nonce = exchange.challenge();
    let (_, request) = exchange.request(&nonce);
    let pending = ShareEpochs { pending: Some(next), ..exchange.epochs.clone() };
    exchange.seal.on_epochs_changed(pending);
    assert_eq!(exchange.check(&request), Err(ReleaseError::NotAHolder { raft_id: REQUESTER }));

    // The releaser has no share of the requested dealing.
    let nonce = exchange.challenge();
    let (_, request) = exchange.request(&nonce);
    let third = ReleaseShareRequest { epoch: 3, ..request };
    assert_eq!(exchange.check(&third), Err(ReleaseError::OtherEpoch { requested: EpochNumber(3) }));
}

#[test]
fn only_the_releasers_share_of_the_requested_epoch_is_sent_and_accepted() {
    let mut exchange = Exchange::new();
    let nonce = exchange.challenge();
    let (_, request) = exchange.request(&nonce);
    let release = exchange.releaser.check(&request, &exchange.seal, 0).unwrap();
    let other = exchange.share(RaftId(3));
    assert_eq!(
        release.respond(&other, &mut exchange.entropy).map(drop),
        Err(ReleaseError::OwnShare)
    );

    // A replayed response to an earlier request cannot be decrypted.
    let nonce = exchange.challenge();
    let (_, request) = exchange.request(&nonce);
    let release = exchange.releaser.check(&request, &exchange.seal, 0).unwrap();
    let given = exchange.share(RELEASER);
    let response = release.respond(&given, &mut exchange.entropy).unwrap();
    let (other_request, _) = exchange.request(&nonce);
    let refused = other_request.receive(&response, &exchange.epoch).map(drop);
    assert_eq!(refused, Err(ShareResponseError::NotAuthentic));
}
