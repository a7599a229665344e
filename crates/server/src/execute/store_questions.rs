//! Answers a decision's question for a key store, from the node that has the request.
//!
//! The request has left the queue of commits meanwhile, so a slow device holds up only the requests
//! that need it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, invalid, unavailable};
use conclave_crypto::Secret;
use conclave_key_store::{DeviceSettings, Store};
use conclave_kms::key_stores::{
    DeviceError, KeyStore, ObjectFacts, ObjectLabel, PinQuestion, PinTrial, StoreName,
    StoreQuestion, Survey, UseQuestion,
};
use conclave_proto::peer::{ExamineStoreObjectRequest, ExamineStoreObjectResponse};
use conclave_proto::record::Member;
use conclave_proto::v1::KeyStoreProblemKind;
use conclave_seal::RaftId;
use conclave_transport::call;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{sleep_until, timeout};

use crate::account_table::QuotaHolder;
use crate::execute::commit::wait_applied;
use crate::execute::principal_queues::PrincipalQueues;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::peer::dialer::RequiredProof;

/// For one use, with its time in the queue.
const USE_TIMEOUT: Duration = Duration::from_secs(2);
/// For a new process, its login and one object. The request still ends within one attempt of a client.
const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(4);
/// A voter's own error should arrive before the caller gives up.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// Room for a whole batch, and as many single requests of the same principal.
const WAITING_MAX: usize = 2_048;

/// The queue of each configured store. A principal or an account gets half of the device's places,
/// so others wait for at most those calls.
static QUEUES: Mutex<BTreeMap<StoreName, &'static PrincipalQueues>> = Mutex::new(BTreeMap::new());

/// Stores the answer, or the reason why there is none, for the next decision of the request.
pub(super) async fn ask_store(
    node: &Node,
    hosted: &HostedDomain,
    holder: QuotaHolder<'_>,
    question: StoreQuestion,
) {
    match question {
        StoreQuestion::Use(question) => {
            let deadline = Instant::now() + USE_TIMEOUT;
            let answer = within(USE_TIMEOUT, use_object(hosted, holder, &question)).await;
            if answer.is_err() {
                let turn = hosted.key_stores.refusals.take_turn(Instant::now(), deadline);
                Box::pin(sleep_until(turn.into())).await;
            }
            question.answer(answer);
        }
        // Boxed to keep the future of each use small.
        StoreQuestion::Pin(question) => {
            let trial = Box::pin(try_pin(hosted, &question)).await;
            question.answer(trial);
        }
        StoreQuestion::Survey(question) => {
            let survey = Box::pin(survey(node, hosted, &question.store, &question.label)).await;
            question.answer(survey);
        }
    }
}

/// Tells another member what this node's device has under a label.
pub(crate) async fn examine_for_peer(
    hosted: &HostedDomain,
    request: &ExamineStoreObjectRequest,
) -> Result<ExamineStoreObjectResponse, RequestError> {
    let label = ObjectLabel::parse(&request.label).map_err(|error| invalid(error.to_string()))?;
    wait_applied(hosted, request.applied_index, Instant::now() + USE_TIMEOUT).await?;
    let records = hosted.key_store_records()?;
    let store = records.iter().map(|(store, _)| store).find(|store| label.is_in(&store.name));
    let store = store.ok_or_else(|| unavailable("this node has no record of the store"))?;
    let mut response = ExamineStoreObjectResponse::default();
    match examine(hosted, store, &label).await {
        Ok(facts) => {
            response.fingerprint = facts.fingerprint.to_vec();
            response.public_key = facts.public_key.unwrap_or_default();
            response.weaknesses = facts.weaknesses;
        }
        Err(DeviceError::Missing) => response.set_problem(KeyStoreProblemKind::Missing),
        Err(DeviceError::Failed(reason)) => return Err(unavailable(reason)),
        Err(error) => {
            response.set_problem(KeyStoreProblemKind::Unusable);
            response.is_pin_refused = matches!(error, DeviceError::Pin(_));
            response.detail = error.to_string();
        }
    }
    Ok(response)
}

async fn use_object(
    hosted: &HostedDomain,
    holder: QuotaHolder<'_>,
    question: &UseQuestion,
) -> Result<Secret, DeviceError> {
    let device = hosted.device_of(&question.store)?;
    let turn = queue_of(device).take_turn(holder).await;
    let _turn = turn.map_err(|error| DeviceError::Failed(error.message))?;
    // A call would start the process again, with the PIN, after the sealing has ended it.
    if !hosted.is_open() {
        return Err(DeviceError::Failed("this node is sealed".to_owned()));
    }
    device.call(&question.store.login, &question.call).await
}

fn queue_of(device: &Store) -> &'static PrincipalQueues {
    let name = &device.settings().name;
    let mut queues = QUEUES.lock();
    if let Some(queue) = queues.get(name) {
        return queue;
    }
    let turns = device.calls_max().div_ceil(2);
    let queue = PrincipalQueues::new("uses of a key store", turns, WAITING_MAX);
    queues.entry(name.clone()).or_insert(Box::leak(Box::new(queue.with_scarce_turns())))
}

async fn try_pin(hosted: &HostedDomain, question: &PinQuestion) -> Option<PinTrial> {
    let device = hosted.configured_store(&question.name, question.account)?;
    let is_kms = matches!(device.settings().device, DeviceSettings::Kms(_));
    if !question.suits(is_kms) {
        return Some(PinTrial { is_kms, outcome: None });
    }
    let trial = async {
        hosted.check_device(device)?;
        device.try_pin(&question.login.pin).await
    };
    Some(PinTrial { is_kms, outcome: Some(within(EXAMINATION_TIMEOUT, trial).await) })
}

async fn survey(
    node: &Node,
    hosted: &HostedDomain,
    store: &KeyStore,
    label: &ObjectLabel,
) -> Survey {
    let roster = match hosted.roster() {
        Ok(roster) => roster,
        Err(error) => {
            return vec![(hosted.name.clone(), Err(DeviceError::Failed(error.to_string())))];
        }
    };
    // No node is logged in, and an outdated PIN from all of them at once would lock a shared HSM.
    let first = match store.is_connected {
        true => None,
        false => Some(examine(hosted, store, label).await),
    };
    if let Some(refused @ Err(DeviceError::Pin(_))) = first {
        return vec![(hosted.name.clone(), refused)];
    }
    let first = &first;
    let answers = roster.voters().iter().map(|voter| async move {
        let answer = match (voter.raft_id == hosted.raft_id().0, first) {
            (true, Some(answer)) => answer.clone(),
            (true, None) => examine(hosted, store, label).await,
            (false, _) => ask_voter(node, hosted, voter, label).await,
        };
        (voter.name.clone(), answer)
    });
    join_all(answers).await
}

async fn examine(
    hosted: &HostedDomain,
    store: &KeyStore,
    label: &ObjectLabel,
) -> Result<ObjectFacts, DeviceError> {
    let device = hosted.device_of(store)?;
    let labels = std::slice::from_ref(label);
    let examined = within(EXAMINATION_TIMEOUT, device.examine(&store.login, labels)).await;
    hosted.key_stores.forget_probe(&store.name);
    examined?.objects.pop().unwrap_or(Err(DeviceError::Missing))
}

async fn ask_voter(
    node: &Node,
    hosted: &HostedDomain,
    voter: &Member,
    label: &ObjectLabel,
) -> Result<ObjectFacts, DeviceError> {
    let asking = async {
        let to = Some((hosted.domain_id(), RaftId(voter.raft_id)));
        let mut client = node.dialer.client(&voter.name, &voter.peer, to, RequiredProof::Open)?;
        let applied_index = hosted.replica.status().applied_index;
        let request = ExamineStoreObjectRequest { label: label.to_string(), applied_index };
        Ok::<_, RequestError>(call(PEER_TIMEOUT, client.examine_store_object(request)).await?)
    };
    let response = asking.await.map_err(|error| DeviceError::Failed(error.message))?;
    match (response.problem(), response.fingerprint.as_slice().try_into()) {
        (KeyStoreProblemKind::Unspecified, Ok(fingerprint)) => Ok(ObjectFacts {
            fingerprint,
            public_key: Some(response.public_key).filter(|spki| !spki.is_empty()),
            weaknesses: response.weaknesses,
        }),
        (KeyStoreProblemKind::Missing, _) => Err(DeviceError::Missing),
        _ if response.is_pin_refused => Err(DeviceError::Pin(response.detail)),
        _ => Err(DeviceError::Unusable(response.detail)),
    }
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, DeviceError>>,
) -> Result<T, DeviceError> {
    let late = |_| Err(DeviceError::Failed(format!("no answer within {} s", limit.as_secs())));
    timeout(limit, work).await.unwrap_or_else(late)
}
