//! The share exchange: a valid request, and every way to tamper with the request.

use conclave_crypto::Key;
use conclave_crypto::entropy::SeededEntropy;
use conclave_crypto::sharing::Share;
use conclave_proto::peer::ReleaseShareRequest;
use conclave_seal::exchange::{
    AnswerRefused, Ask, Giver, NONCE_GOOD_MS, Nonce, Parties, Refusal, ask,
};
use conclave_seal::{DomainId, EpochNumber, NodeSeal, RaftId, ShareEpoch, ShareEpochs};

use crate::stage::{DOMAIN, Stage};

const ASKER: RaftId = RaftId(1);
const GIVER: RaftId = RaftId(2);
const PARTIES: Parties = Parties { asker: ASKER, giver: GIVER };

struct Play {
    epoch: ShareEpoch,
    epochs: ShareEpochs,
    seal: NodeSeal,
    root: conclave_crypto::Key,
    giver: Giver,
    entropy: SeededEntropy,
}

impl Play {
    fn new() -> Self {
        let stage = Stage::new(3, 1, 1);
        let (epochs, seal, founding) = (stage.epochs(), stage.node(GIVER.0), stage.founding);
        Self {
            epoch: founding.epoch.clone(),
            epochs,
            seal,
            root: founding.keyring.root().duplicate(),
            giver: Giver::new(DOMAIN, GIVER, Key::from_array(Box::new([6; 32]))),
            entropy: SeededEntropy::from_number(5),
        }
    }

    fn share(&self, of: RaftId) -> Share {
        self.epoch.share_of(DOMAIN, &self.root, of).unwrap()
    }

    fn challenge(&mut self) -> Nonce {
        self.giver.challenge(ASKER, &self.seal, 0).unwrap()
    }

    fn ask(&mut self, nonce: &Nonce) -> (Ask, ReleaseShareRequest) {
        let own = self.share(ASKER);
        ask(&own, DOMAIN, self.epoch.number, PARTIES, nonce, &mut self.entropy)
    }

    fn check(&mut self, request: &ReleaseShareRequest) -> Result<(), Refusal> {
        self.giver.check(request, &self.seal, 0).map(drop)
    }
}

#[test]
fn a_member_that_has_unwrapped_its_share_gets_the_givers() {
    let mut play = Play::new();
    let nonce = play.challenge();
    let (ask, request) = play.ask(&nonce);
    let release = play.giver.check(&request, &play.seal, NONCE_GOOD_MS - 1).unwrap();
    assert_eq!((release.parties(), release.epoch()), (PARTIES, EpochNumber(1)));
    let given = play.share(GIVER);
    let response = release.answer(&given, &mut play.entropy).unwrap();
    let received = ask.receive(&response, &play.epoch).unwrap();
    assert!(received.x == given.x && received.y.ct_eq(&given.y));
    let root = play.epoch.combine(DOMAIN, &[received, play.share(ASKER)]).unwrap();
    assert!(root.ct_eq(&play.root));
}

#[test]
fn a_nonce_is_good_for_a_minute_and_for_its_asker_alone() {
    let mut play = Play::new();
    let nonce = play.challenge();
    let (_, request) = play.ask(&nonce);
    assert_eq!(play.check(&request), Ok(()));
    let late = play.giver.check(&request, &play.seal, NONCE_GOOD_MS).map(drop);
    assert_eq!(late, Err(Refusal::Nonce));

    let nonce = play.challenge();
    let other = ReleaseShareRequest { asker: 3, ..play.ask(&nonce).1 };
    assert_eq!(play.check(&other), Err(Refusal::Nonce));

    for made_up in [[7; 32], [0; 32]] {
        let (_, request) = play.ask(&made_up);
        assert_eq!(play.check(&request), Err(Refusal::Nonce));
    }
    let short = ReleaseShareRequest { nonce: nonce[..8].to_vec(), ..request };
    assert_eq!(play.check(&short), Err(Refusal::Nonce));
}

/// The signature covers every field that selects the share or the recipient.
#[test]
fn a_proof_over_anything_else_is_refused() {
    type Change = fn(&mut Play, &Nonce) -> ReleaseShareRequest;
    let changes: [(&str, Change); 8] = [
        ("another member's share", |play, nonce| {
            let other = play.share(RaftId(3));
            ask(&other, DOMAIN, EpochNumber(1), PARTIES, nonce, &mut play.entropy).1
        }),
        ("meant for another giver", |play, nonce| {
            let parties = Parties { giver: RaftId(3), ..PARTIES };
            let own = play.share(ASKER);
            ask(&own, DOMAIN, EpochNumber(1), parties, nonce, &mut play.entropy).1
        }),
        ("by another asker", |play, nonce| {
            let parties = Parties { asker: RaftId(3), ..PARTIES };
            let own = play.share(ASKER);
            let (_, request) = ask(&own, DOMAIN, EpochNumber(1), parties, nonce, &mut play.entropy);
            ReleaseShareRequest { asker: 1, ..request }
        }),
        ("of another domain", |play, nonce| {
            let own = play.share(ASKER);
            let domain = DomainId([1; 16]);
            ask(&own, domain, EpochNumber(1), PARTIES, nonce, &mut play.entropy).1
        }),
        ("of another epoch", |play, nonce| {
            let own = play.share(ASKER);
            let (_, request) = ask(&own, DOMAIN, EpochNumber(2), PARTIES, nonce, &mut play.entropy);
            ReleaseShareRequest { epoch: 1, ..request }
        }),
        ("another nonce", |play, nonce| {
            let (_, request) = play.ask(&[0; 32]);
            ReleaseShareRequest { nonce: nonce.to_vec(), ..request }
        }),
        ("another HPKE key", |play, nonce| {
            let (_, request) = play.ask(nonce);
            let (_, other) = play.ask(nonce);
            ReleaseShareRequest { hpke_key: other.hpke_key, ..request }
        }),
        ("no signature", |play, nonce| ReleaseShareRequest {
            signature: Vec::new(),
            ..play.ask(nonce).1
        }),
    ];
    for (what, change) in changes {
        let mut play = Play::new();
        let nonce = play.challenge();
        let request = change(&mut play, &nonce);
        assert_eq!(play.check(&request), Err(Refusal::Proof), "{what}");
    }
}

#[test]
fn who_holds_no_share_gets_neither_nonce_nor_share() {
    let mut play = Play::new();
    for nobody in [RaftId(0), RaftId(4), GIVER] {
        let refused = play.giver.challenge(nobody, &play.seal, 0);
        assert_eq!(refused.unwrap_err(), Refusal::NotAHolder { raft_id: nobody });
    }
    // The requester is removed between the challenge and the request.
    let others = [RaftId(2), RaftId(3)];
    let next = ShareEpoch::deal(DOMAIN, EpochNumber(2), &play.root, &others).unwrap();
    let nonce = play.challenge();
    let (_, request) = play.ask(&nonce);
    let pending = ShareEpochs { pending: Some(next), ..play.epochs.clone() };
    play.seal.epochs_changed(pending);
    assert_eq!(play.check(&request), Err(Refusal::NotAHolder { raft_id: ASKER }));

    // The releaser has no share of the requested dealing.
    let nonce = play.challenge();
    let (_, request) = play.ask(&nonce);
    let third = ReleaseShareRequest { epoch: 3, ..request };
    assert_eq!(play.check(&third), Err(Refusal::OtherEpoch { asked: EpochNumber(3) }));
}

#[test]
fn a_giver_answers_with_its_own_share_of_that_epoch_and_the_asker_takes_nothing_else() {
    let mut play = Play::new();
    let nonce = play.challenge();
    let (_, request) = play.ask(&nonce);
    let release = play.giver.check(&request, &play.seal, 0).unwrap();
    let other = play.share(RaftId(3));
    assert_eq!(release.answer(&other, &mut play.entropy).map(drop), Err(Refusal::OwnShare));

    // A replayed response to an earlier request cannot be decrypted.
    let nonce = play.challenge();
    let (_, request) = play.ask(&nonce);
    let release = play.giver.check(&request, &play.seal, 0).unwrap();
    let given = play.share(GIVER);
    let response = release.answer(&given, &mut play.entropy).unwrap();
    let (other_ask, _) = play.ask(&nonce);
    let refused = other_ask.receive(&response, &play.epoch).map(drop);
    assert_eq!(refused, Err(AnswerRefused::NotAuthentic));
}
