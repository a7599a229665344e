//! The parser of frames, for a fuzz target.

use conclave_crypto::Secret;
use conclave_crypto::rsa::Scheme;
use conclave_hsm::TokenSelector;
use conclave_kms::key_stores::{
    DeviceCall, DeviceError, DeviceInput, ObjectFacts, ObjectLabel, SignMechanism, StoreName,
    StoreObject,
};

use crate::frame::{
    Inbox, Malformed, Opening, Reply, Request, decode_reply, decode_request, encode_reply,
    encode_request,
};

/// Whether `input` begins with a request or a reply, and has no malformed frame.
///
/// # Panics
/// If an accepted message changes in a further round trip.
pub fn parse_frame(input: &[u8]) -> bool {
    let mut inbox = Inbox::new();
    let len = input.len().min(inbox.room().len());
    inbox.room()[..len].copy_from_slice(&input[..len]);
    let mut has_frame = false;
    let parsed = inbox.receive(len, |frame| {
        let encoded = reencode(frame)?;
        assert_eq!(reencode(&encoded[size_of::<u32>()..]).as_ref(), Ok(&encoded));
        has_frame = true;
        Ok(())
    });
    parsed.is_ok() && has_frame
}

/// A frame of each kind.
///
/// # Panics
/// Never: the names in it are valid.
pub fn valid_frames() -> Vec<Vec<u8>> {
    let store = StoreName::parse("main").expect("the name is valid");
    let label = ObjectLabel::default_of(&store);
    let open = |token| {
        let pin = Secret::copy_from(b"1234");
        let store = store.clone();
        Request::Open(Box::new(Opening { store, module: "/m.so".into(), token, workers: 8, pin }))
    };
    let object = StoreObject { label: label.clone(), fingerprint: [7; 32] };
    let call = |input| Request::Use(DeviceCall { object: object.clone(), input });
    let requests = [
        open(TokenSelector::Label("prod".to_owned())),
        open(TokenSelector::Serial("01".to_owned())),
        open(TokenSelector::Slot(3)),
        call(DeviceInput::Mac([1; 32])),
        call(DeviceInput::Sign(SignMechanism::Rsa(Scheme::ALL[4]), vec![2; 48])),
        call(DeviceInput::Sign(SignMechanism::Ecdsa, vec![3; 32])),
        call(DeviceInput::Sign(SignMechanism::Ed25519, b"message".to_vec())),
        Request::Examine(label.clone()),
        Request::List,
    ];
    let weaknesses = vec!["extractable".to_owned()];
    let replies = [
        Reply::Opened { device: "prod (SoftHSM)".to_owned(), serial: "01".to_owned() },
        Reply::PinRefused,
        Reply::Answer(Secret::copy_from(&[4; 32])),
        Reply::Facts(ObjectFacts {
            fingerprint: [7; 32],
            public_key: Some(vec![5; 44]),
            weaknesses,
        }),
        Reply::Labels(vec![label.clone(), label]),
        Reply::Error(DeviceError::Missing),
        Reply::Error(DeviceError::Differs),
        Reply::Error(DeviceError::Unusable("readable".to_owned())),
        Reply::Error(DeviceError::Pin("locked".to_owned())),
        Reply::Error(DeviceError::Failed("removed".to_owned())),
    ];
    let mut frames = vec![Vec::new(); requests.len() + replies.len()];
    let (of_requests, of_replies) = frames.split_at_mut(requests.len());
    of_requests.iter_mut().zip(&requests).for_each(|(out, it)| encode_request(out, 1, it));
    of_replies.iter_mut().zip(&replies).for_each(|(out, it)| encode_reply(out, 1, it));
    frames
}

fn reencode(frame: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::new();
    if let Ok((id, request)) = decode_request(frame) {
        encode_request(&mut out, id, &request);
    } else {
        let (id, reply) = decode_reply(frame)?;
        encode_reply(&mut out, id, &reply);
    }
    Ok(out)
}
