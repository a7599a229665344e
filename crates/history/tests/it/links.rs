//! The exchange between the two domains. Messages arrive at once or never; the model of
//! `conclave-kms` delays and repeats them.

use conclave_kms::links::{
    LinkInfo, LinkPeer, own_greeting, read_links, read_tasks, receive_greeting, sync_response,
};
use conclave_kms::{KeyId, Request, Response};
use conclave_pki::domain::UnverifiedProof;
use conclave_proto::link::Greeting;
use conclave_proto::{seal, v1};
use conclave_seal::approval::Action;
use conclave_seal::membership::Placement;

use crate::start::PLACES;
use crate::world::World;

impl World {
    pub(crate) fn as_peer(&self, at: usize) -> LinkPeer {
        let site = &self.sites[at];
        let proof = site.keyring.identity_key().keys().proof(&[0; 64]);
        let ids = UnverifiedProof::parse(&proof).unwrap().claimed_ids();
        LinkPeer { name: site.info.name.clone(), ids, recovery_ms: site.recovery_ms() }
    }

    /// The position of the site with which `at` is linked.
    pub(crate) fn other(&self, at: usize) -> usize {
        1 - self.sites[at].domain
    }

    fn link(&mut self, at: usize) -> Option<LinkInfo> {
        self.sites[at].with_context(&mut self.outside, read_links).unwrap().pop()
    }

    pub(crate) fn replicate(&mut self, at: usize, key: KeyId) {
        let replica_region = PLACES[self.other(at)].0.to_owned();
        let key_id = key.to_string();
        let _ =
            self.call(at, v1::ReplicateKeyRequest { key_id, replica_region, ..Default::default() });
        self.exchange();
    }

    pub(crate) fn remove_link(&mut self, at: usize) {
        self.outside.now_ms += 10;
        let name = PLACES[self.other(at)].0.to_owned();
        let action = Action::RemoveLink(seal::RemoveLink { name: name.clone() });
        let approvals = self.sites[at].approve(&action, self.outside.now_ms);
        let _ = self.call(at, v1::RemoveLinkRequest { name, approvals });
        self.run_tasks(at);
    }

    /// Follows the guide: `link add` on both sides, after new shares if the old id is refused.
    pub(crate) fn link_again(&mut self) {
        self.is_cut = false;
        for at in [0, 1] {
            if !self.add_link(at) {
                self.replace_shares(1 - at);
                assert!(self.add_link(at), "a new domain id is accepted");
            }
        }
        self.exchange();
    }

    fn add_link(&mut self, at: usize) -> bool {
        self.outside.now_ms += 10;
        let other = &self.sites[1 - at];
        let name = other.info.name.clone();
        let regions = Placement::read(&other.store).unwrap().to_record().regions;
        let domain_id = other.id().0.to_vec();
        let action = seal::AddLink { name: name.clone(), domain_id, regions: regions.clone() };
        let request = v1::AddLinkRequest {
            endpoints: vec![format!("https://{name}:7400")],
            approvals: self.sites[at].approve(&Action::AddLink(action), self.outside.now_ms),
            domain_id: other.id().to_string(),
            name,
            regions,
        };
        self.call(at, request).is_ok()
    }

    /// Lets the leader of `at` call the other domain, if it would. Returns whether both have greeted.
    pub(crate) fn dial(&mut self, at: usize) -> bool {
        let other = self.other(at);
        !self.is_cut
            && self.link(at).is_some_and(|link| !link.is_removed && link.may_dial)
            && self.hear_greeting(other, at)
            && self.hear_greeting(at, other)
    }

    fn hear_greeting(&mut self, at: usize, from: usize) -> bool {
        let peer = self.as_peer(from);
        let name = self.sites[at].info.name.clone();
        let greeting =
            self.sites[from].with_context(&mut self.outside, |it| own_greeting(it, &name));
        let endpoints = vec![format!("https://{}:7400", peer.name)];
        let greeting = Greeting { endpoints, ..greeting.unwrap() };
        let heard = self.sites[at]
            .with_context(&mut self.outside, |it| receive_greeting(it, &peer, &greeting));
        match heard.unwrap() {
            Ok(Some(request)) => self.run(at, &request).is_ok(),
            heard => heard.is_ok(),
        }
    }

    /// Runs the tasks of both domains, until only failing ones are left.
    pub(crate) fn exchange(&mut self) {
        if [self.dial(0), self.dial(1)] == [false; 2] {
            return;
        }
        for _ in 0..8 {
            if [self.run_tasks(0), self.run_tasks(1)] == [false; 2] {
                return;
            }
        }
    }

    /// Returns whether a task has made progress.
    fn run_tasks(&mut self, at: usize) -> bool {
        let other = self.other(at);
        let name = PLACES[other].0;
        let tasks =
            self.sites[at].with_context(&mut self.outside, |it| read_tasks(it, name, None, 99));
        let mut has_progress = false;
        for task in tasks.unwrap() {
            let callee = self.as_peer(other);
            has_progress |= match self
                .run(at, &Request::start_task(task.record, Some(callee.clone())))
            {
                Ok(Response::SendTask(sent)) if !self.is_cut => {
                    let request = Request::receive_key(self.as_peer(at), sent.request).unwrap();
                    let response = sync_response(self.run(other, &request));
                    self.run(at, &Request::finish_task(sent.ticket, callee, Ok(response))).is_ok()
                }
                started => matches!(started, Ok(Response::Done)),
            };
        }
        has_progress
    }
}
