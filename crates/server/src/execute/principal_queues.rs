//! Fair queueing: each principal has its own queue in front of a shared resource.
//!
//! A rate limit counts requests, but a listing or an RSA signature costs as much as hundreds of
//! encryptions. So costly work waits for a *turn*, and a principal gets only a few turns at once.
//! A flood then lengthens only the queue of its sender, and other principals wait for at most the
//! running turns.
//!
//! Once the domain has several accounts, work with a principal's turn also needs a turn of the
//! principal's account. Only one piece of work of each principal waits for that turn, so the
//! principals of an account are served in rotation.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_api::error::{RequestError, unavailable};
use conclave_transport::QuotaGroup;
use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::account_table::QuotaHolder;

/// The queues for one kind of work.
pub(crate) struct PrincipalQueues {
    /// The kind of work in the plural, for error messages.
    work: &'static str,
    running_max: usize,
    waiting_max: usize,
    account_running_max: usize,
    queues: Mutex<Queues>,
}

/// Contains only principals and accounts with running or waiting work.
struct Queues {
    ungrouped: BTreeMap<String, Queue>,
    accounts: BTreeMap<QuotaGroup, AccountQueue>,
}

struct Queue {
    /// The number of running and waiting turns.
    len: usize,
    turns: Arc<Semaphore>,
}

struct AccountQueue {
    all: Queue,
    principals: BTreeMap<String, MemberQueue>,
}

/// The queue of a principal within an account.
struct MemberQueue {
    own: Queue,
    /// Held by the one piece of work that waits for the account's turn.
    front: Arc<tokio::sync::Mutex<()>>,
}

/// What a piece of work waits for after the turn of its principal.
struct AccountTurns {
    front: Arc<tokio::sync::Mutex<()>>,
    turns: Arc<Semaphore>,
}

/// A place in a principal's queue, released on drop.
pub(crate) struct Turn {
    queues: &'static PrincipalQueues,
    principal: String,
    group: Option<QuotaGroup>,
    count: usize,
    _running: Option<OwnedSemaphorePermit>,
    _running_in_account: Option<OwnedSemaphorePermit>,
}

impl PrincipalQueues {
    /// Both limits apply to each principal, and [`QuotaGroup::FACTOR`] times to each account.
    pub(crate) const fn new(work: &'static str, running_max: usize, waiting_max: usize) -> Self {
        let queues = Queues { ungrouped: BTreeMap::new(), accounts: BTreeMap::new() };
        let account_running_max = QuotaGroup::FACTOR * running_max;
        Self { work, running_max, waiting_max, account_running_max, queues: Mutex::new(queues) }
    }

    /// Lets an account run only as much as one principal, for a resource with very few places.
    pub(crate) fn with_scarce_turns(self) -> Self {
        Self { account_running_max: self.running_max, ..self }
    }

    /// Waits for a turn of `holder`, in the order of arrival.
    ///
    /// # Errors
    /// If the queue of the principal or of its account is full.
    pub(crate) async fn take_turn(
        &'static self,
        holder: QuotaHolder<'_>,
    ) -> Result<Turn, RequestError> {
        self.take_turns(holder, 1).await
    }

    /// Like [`Self::take_turn`], for work that counts as `count` turns: at least one turn, and at
    /// most all turns that may run at once.
    pub(crate) async fn take_turns(
        &'static self,
        QuotaHolder { name, group }: QuotaHolder<'_>,
        count: usize,
    ) -> Result<Turn, RequestError> {
        let count = count.clamp(1, self.running_max);
        // Work that cannot wait would have to be refused.
        let group = group.filter(|group| group.is_capped() || self.waiting_max > 0);
        let (turns, of_account) = match group {
            None => (self.enqueue(name, count)?, None),
            Some(group) => {
                let (turns, of_account) = self.enqueue_in_account(group, name, count)?;
                (turns, Some(of_account))
            }
        };
        let mut turn = Turn {
            queues: self,
            principal: name.to_owned(),
            group,
            count,
            _running: None,
            _running_in_account: None,
        };
        turn._running = Some(acquire(turns, count).await);
        if let Some(of_account) = of_account {
            // Boxed to keep the future of each request small.
            turn._running_in_account = Some(Box::pin(of_account.wait(count)).await);
        }
        Ok(turn)
    }

    /// The number of running and waiting turns of all principals.
    pub(crate) fn total_len(&self) -> usize {
        let queues = self.queues();
        let of_accounts = queues.accounts.values().map(|account| &account.all);
        queues.ungrouped.values().chain(of_accounts).map(|queue| queue.len).sum()
    }

    fn enqueue(&self, principal: &str, count: usize) -> Result<Arc<Semaphore>, RequestError> {
        let mut queues = self.queues();
        let new = || Queue::new(self.running_max);
        let queue = queues.ungrouped.entry(principal.to_owned()).or_insert_with(new);
        self.check_room(principal, queue.len, count)?;
        Ok(queue.add(count))
    }

    fn enqueue_in_account(
        &self,
        group: QuotaGroup,
        principal: &str,
        count: usize,
    ) -> Result<(Arc<Semaphore>, AccountTurns), RequestError> {
        let mut queues = self.queues();
        let account = queues.accounts.entry(group).or_insert_with(|| AccountQueue {
            all: Queue::new(self.account_running_max),
            principals: BTreeMap::new(),
        });
        let own_len = account.principals.get(principal).map_or(0, |member| member.own.len);
        self.check_room(principal, own_len, count)?;
        let len_max = self.account_running_max + QuotaGroup::FACTOR * self.waiting_max;
        if group.is_capped() && account.all.len + count > len_max {
            // A principal below its equal part may still wait, or its neighbours could lock it out.
            let is_modest = own_len == 0 || own_len + count <= len_max / account.principals.len();
            if self.waiting_max == 0 || !is_modest {
                return Err(unavailable(format!(
                    "the account of {principal} already has {} {} at this node; retry when some have ended",
                    account.all.len, self.work
                )));
            }
        }
        let new = || MemberQueue { own: Queue::new(self.running_max), front: Arc::default() };
        let member = account.principals.entry(principal.to_owned()).or_insert_with(new);
        let front = Arc::clone(&member.front);
        Ok((member.own.add(count), AccountTurns { front, turns: account.all.add(count) }))
    }

    fn check_room(&self, principal: &str, len: usize, count: usize) -> Result<(), RequestError> {
        if len + count > self.running_max + self.waiting_max {
            return Err(unavailable(format!(
                "{principal} already has {len} {} at this node; retry when some have ended",
                self.work
            )));
        }
        Ok(())
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock()
    }
}

impl Queue {
    fn new(running_max: usize) -> Self {
        Self { len: 0, turns: Arc::new(Semaphore::new(running_max)) }
    }

    fn add(&mut self, count: usize) -> Arc<Semaphore> {
        self.len += count;
        Arc::clone(&self.turns)
    }

    /// Returns whether the queue is empty now.
    fn remove(&mut self, count: usize) -> bool {
        self.len -= count;
        self.len == 0
    }
}

impl AccountTurns {
    async fn wait(self, count: usize) -> OwnedSemaphorePermit {
        let _front = self.front.lock().await;
        acquire(Arc::clone(&self.turns), count).await
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queues = self.queues.queues();
        let Some(group) = self.group else {
            if queues.ungrouped.get_mut(&self.principal).is_some_and(|it| it.remove(self.count)) {
                queues.ungrouped.remove(&self.principal);
            }
            return;
        };
        let Some(account) = queues.accounts.get_mut(&group) else { return };
        let member = account.principals.get_mut(&self.principal);
        if member.is_some_and(|member| member.own.remove(self.count)) {
            account.principals.remove(&self.principal);
        }
        if account.all.remove(self.count) {
            queues.accounts.remove(&group);
        }
    }
}

fn acquire(turns: Arc<Semaphore>, count: usize) -> impl Future<Output = OwnedSemaphorePermit> {
    let running = turns.acquire_many_owned(u32::try_from(count).unwrap_or(u32::MAX));
    running.map(|permit| permit.expect("the semaphore is never closed"))
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use futures::stream::{FuturesUnordered, StreamExt};

    use super::*;

    const PAYMENTS: QuotaGroup = QuotaGroup::Account(1);

    fn member(group: QuotaGroup, name: &str) -> QuotaHolder<'_> {
        QuotaHolder { name, group: Some(group) }
    }

    fn is_empty(queues: &PrincipalQueues) -> bool {
        let queues = queues.queues();
        queues.ungrouped.is_empty() && queues.accounts.is_empty()
    }

    #[tokio::test]
    async fn a_full_queue_delays_only_its_principal() {
        static QUEUES: PrincipalQueues = PrincipalQueues::new("jobs", 1, 2);
        let running = QUEUES.take_turn(QuotaHolder::alone("a")).await.unwrap();
        let [mut cancelled, mut waiting] =
            [(); 2].map(|()| QUEUES.take_turn(QuotaHolder::alone("a")).boxed());
        assert!(poll!(&mut cancelled).is_pending() && poll!(&mut waiting).is_pending());
        let refused = QUEUES.take_turn(QuotaHolder::alone("a")).await.err().unwrap();
        assert!(refused.message.starts_with("a already has 3 jobs"), "{refused}");
        assert!(QUEUES.take_turn(QuotaHolder::alone("b")).now_or_never().unwrap().is_ok());

        drop((cancelled, running));
        drop(waiting.await.unwrap());
        assert!(is_empty(&QUEUES));
    }

    #[tokio::test]
    async fn large_work_counts_as_many_turns() {
        static QUEUES: PrincipalQueues = PrincipalQueues::new("items", 4, 3);
        let running = QUEUES.take_turns(QuotaHolder::alone("a"), 3).await.unwrap();
        let mut waiting = QUEUES.take_turns(QuotaHolder::alone("a"), 2).boxed();
        assert!(poll!(&mut waiting).is_pending());
        assert!(QUEUES.take_turns(QuotaHolder::alone("a"), 3).await.is_err());
        assert!(QUEUES.take_turns(QuotaHolder::alone("b"), 4).now_or_never().unwrap().is_ok());

        drop(running);
        drop(waiting.await.unwrap());
        assert!(is_empty(&QUEUES));
    }

    #[test]
    fn a_hundred_principals_get_the_turns_of_one_account() {
        static QUEUES: PrincipalQueues = PrincipalQueues::new("jobs", 2, 100);
        let names: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        // The first account's work is never refused for the account's sake.
        for (group, refused) in [(PAYMENTS, 96), (QuotaGroup::FirstAccount, 0)] {
            let mut running = Vec::new();
            let mut waiting = Vec::new();
            for name in names.iter().cycle().take(300) {
                let mut turn = QUEUES.take_turn(member(group, name)).boxed();
                match (&mut turn).now_or_never() {
                    Some(turn) => running.extend(turn.ok()),
                    None => waiting.push(turn),
                }
            }
            assert_eq!((running.len(), waiting.len()), (4, 296 - refused));

            let of_other = QUEUES.take_turn(member(QuotaGroup::Account(2), "0")).now_or_never();
            assert!(of_other.unwrap().is_ok());
            let newcomer = QUEUES.take_turn(member(group, "new")).now_or_never();
            assert!(newcomer.is_none(), "a newcomer of the account waits, and is not refused");
        }
        assert!(is_empty(&QUEUES));
    }

    #[tokio::test]
    async fn the_principals_of_an_account_take_turns() {
        static QUEUES: PrincipalQueues = PrincipalQueues::new("jobs", 8, 8);
        let take = async |name, count| QUEUES.take_turns(member(PAYMENTS, name), count).await;
        let running = [take("x", 8).await.unwrap(), take("y", 8).await.unwrap()];
        let mut waiting = FuturesUnordered::new();
        for name in ["a", "a", "a", "a", "b"] {
            waiting.push(take(name, 1).map(move |turn| turn.map(|_| name).unwrap()));
            assert!(poll!(waiting.next()).is_pending());
        }
        drop(running);
        let order: Vec<_> = waiting.collect().await;
        assert_eq!(order, ["a", "b", "a", "a", "a"]);
    }

    #[test]
    fn work_that_cannot_wait_is_limited_only_in_a_further_account() {
        static QUEUES: PrincipalQueues = PrincipalQueues::new("streams", 1, 0);
        for (group, count) in [(PAYMENTS, 2), (QuotaGroup::FirstAccount, 3)] {
            let turns = ["a", "b", "c"].map(|name| QUEUES.take_turn(member(group, name)));
            let turns = turns.map(|turn| turn.now_or_never().unwrap());
            assert_eq!(turns.iter().flatten().count(), count);
        }
        assert!(is_empty(&QUEUES));
    }
}
