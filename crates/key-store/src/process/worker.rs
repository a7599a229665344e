//! Logs in, and answers requests with one session for each thread.

use conclave_hsm::KeyLabel;
use conclave_hsm::store::{Operation, StoreError, StoreSession, Token};
use conclave_kms::key_stores::{
    DeviceCall, DeviceError, DeviceInput, ObjectFacts, ObjectLabel, SignMechanism, StoreName,
};

use super::queue::Queues;
use crate::frame::{LABELS_MAX, Opening, Reply, Request};

/// Returns after the queue has closed, with all sessions closed and the module finalized.
pub(super) fn serve_token(queues: &Queues) {
    let Some((id, Request::Open(opening))) = queues.next_request() else { return };
    let Opening { store, module, token, workers, pin } = *opening;
    let logged_in = Token::log_in(&module, &token, &pin, &format!("key_stores.{store}"));
    drop(pin);
    let token = match logged_in {
        Ok(token) => token,
        Err(error) => return queues.send_reply(id, &to_reply(error)),
    };
    let sessions: Result<Vec<_>, _> = (0..workers).map(|_| token.open_session()).collect();
    let sessions = match sessions {
        Ok(sessions) => sessions,
        Err(error) => {
            let text =
                format!("cannot open {workers} sessions; lower key_stores.{store}.calls: {error}");
            return queues.send_reply(id, &Reply::Error(DeviceError::Failed(text)));
        }
    };
    let store = &store;
    std::thread::scope(|scope| {
        for session in sessions {
            scope.spawn(move || {
                while let Some((id, request)) = queues.next_request() {
                    queues
                        .send_reply(id, &answer(&session, store, request).unwrap_or_else(to_reply));
                }
            });
        }
        let description = token.description();
        let serial = description.serial.clone();
        queues.send_reply(id, &Reply::Opened { device: description.to_string(), serial });
    });
}

fn answer(
    session: &StoreSession<'_>,
    store: &StoreName,
    request: Request,
) -> Result<Reply, StoreError> {
    // Another store's objects are invisible, because it may belong to another account.
    let own_label = |label: &ObjectLabel| {
        let parsed = label.as_str().parse::<KeyLabel>().ok();
        parsed.filter(|_| label.is_in(store)).ok_or(StoreError::Missing)
    };
    match request {
        Request::Open(_) => Err(StoreError::Failed("the token is open already".to_owned())),
        Request::Use(DeviceCall { object, input }) => {
            let operation = match &input {
                DeviceInput::Mac(challenge) => Operation::Mac(challenge),
                DeviceInput::Sign(SignMechanism::Rsa(scheme), it) => Operation::Rsa(*scheme, it),
                DeviceInput::Sign(SignMechanism::Ecdsa, digest) => Operation::Ecdsa(digest),
                DeviceInput::Sign(SignMechanism::Ed25519, message) => Operation::Ed25519(message),
            };
            let label = own_label(&object.label)?;
            session.perform(&label, &object.fingerprint, operation).map(Reply::Answer)
        }
        Request::Examine(label) => {
            let report = session.examine(&own_label(&label)?)?;
            Ok(Reply::Facts(ObjectFacts {
                fingerprint: report.fingerprint,
                public_key: report.public_key,
                weaknesses: report.weaknesses.into_iter().map(str::to_owned).collect(),
            }))
        }
        Request::List => {
            let labels = session.list_labels(&format!("{store}."))?;
            let labels = labels.iter().filter_map(|label| ObjectLabel::parse(label.as_str()).ok());
            Ok(Reply::Labels(labels.take(LABELS_MAX).collect()))
        }
    }
}

fn to_reply(error: StoreError) -> Reply {
    Reply::Error(match error {
        StoreError::PinRefused => return Reply::PinRefused,
        StoreError::Missing => DeviceError::Missing,
        StoreError::Differs => DeviceError::Differs,
        StoreError::Unusable(text) => DeviceError::Unusable(text),
        StoreError::PinNotTried(text) => DeviceError::Pin(text),
        StoreError::Failed(text) => DeviceError::Failed(text),
    })
}
