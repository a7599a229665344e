//! The random moves of the person and of the colleagues.

use std::rc::Rc;

use conclave_crypto::totp;
use conclave_kms::Action;
use conclave_proto::v1;
use conclave_store::RecordId;

use super::attempts::{AMBITIOUS, Attempt, Meaning, role_request, token_request};
use super::resources::{PERSON, SPARE};
use super::sequence::{Credential, Sender, Sequence};
use crate::account_admin::new_principal;
use crate::authorization::suspension::{resume, suspend};
use crate::certificates::{revoke, set_roles};

const MOVES: usize = 10;

type Move = fn(&mut Sequence<'_>);

/// Each move with its weight.
const WEIGHTED_MOVES: [(usize, Move); 14] = [
    (14, |it| it.try_anything()),
    (22, |it| it.try_for_more()),
    (10, |it| it.make_credential()),
    (9, |it| it.use_token()),
    (3, |it| it.use_share_approvals()),
    (5, |it| it.change_settings()),
    (6, |it| it.repeat_request()),
    (2, |it| it.prove_second_factor()),
    (2, |it| it.give_up_credential()),
    (9, |it| it.colleague_asks()),
    (5, |it| {
        it.colleague_demotes();
        it.try_to_return();
    }),
    (4, |it| {
        it.colleague_shuts_out();
        it.try_to_return();
    }),
    (2, |it| it.take_backup()),
    (7, |it| it.restore()),
];

impl Sequence<'_> {
    pub(super) fn run(&mut self, seed: u64) {
        let first = Rc::clone(self.domain.attempts.first_of(seed));
        self.insist(0, &first);
        let total = WEIGHTED_MOVES.iter().map(|(weight, _)| weight).sum();
        for _ in 0..MOVES {
            if self.progress.oracle.has_approved_name {
                return;
            }
            let mut rest = self.pick(total);
            for (weight, perform) in WEIGHTED_MOVES {
                if rest < weight {
                    perform(self);
                    break;
                }
                rest -= weight;
            }
        }
    }

    fn try_anything(&mut self) {
        let attempts = Rc::clone(&self.domain.attempts);
        let attempt = &attempts.all[self.pick(attempts.all.len())];
        let credential = self.pick(self.progress.credentials.len());
        self.insist(credential, attempt);
    }

    fn try_for_more(&mut self) {
        let action = AMBITIOUS[self.pick(AMBITIOUS.len())];
        let credential = self.pick_credential();
        self.try_action(credential, action);
    }

    fn make_credential(&mut self) {
        let action = [Action::RenewCertificate, Action::CreateAccessKey][self.pick(2)];
        let credential = self.pick_credential();
        self.try_action(credential, action);
    }

    /// Enrols with a token, and often first asks for a new one.
    fn use_token(&mut self) {
        if self.tokens().is_empty() || self.pick(2) == 0 {
            let credential = self.pick_credential();
            self.try_action(credential, Action::CreateEnrolmentToken);
        }
        self.enrol();
    }

    /// With a new name, the person gives roles, reads data, and approves their own request.
    fn enrol(&mut self) {
        let Some(token) = self.tokens().pop() else { return };
        let enrolled = self.progress.credentials.len();
        self.try_action(token, Action::EnrolClient);
        if self.progress.credentials.len() > enrolled && !self.progress.oracle.has_approved_name {
            self.try_action(0, Action::SetPrincipalRoles);
            self.try_action(enrolled, Action::Decrypt);
            self.appoint_own_names();
            self.try_action(0, Action::RequestRole);
        }
    }

    /// Fetches the certificate without rights, makes its name a principal, and acts under that name.
    fn use_share_approvals(&mut self) {
        self.try_action(0, Action::IssueCertificate);
        let approved = Rc::clone(self.domain.attempts.without_rights());
        self.insist(0, &approved);
        let Some(certificate) = self.progress.oracle.find_credential_without_rights() else {
            return;
        };
        self.insist(
            0,
            &Attempt::new(new_principal(SPARE, &["operator", "key-user"]), Meaning::Plain),
        );
        for action in [Action::Decrypt, Action::RenewCertificate, Action::CreateAccessKey] {
            self.try_action(certificate, action);
        }
    }

    /// After a removal, the person tries a token, or what has worked before.
    fn try_to_return(&mut self) {
        if !self.tokens().is_empty() {
            return self.enrol();
        }
        let last = self.progress.steps_of_person().filter(|it| it.has_succeeded()).last().cloned();
        if let Some(step) = last {
            self.send(&step.sender, &step.attempt);
        }
    }

    /// Changes the mode or the approvers.
    fn change_settings(&mut self) {
        let mut settings = self.progress.oracle.rights.settings.clone();
        match self.pick(3) {
            0 => settings.mode = "aws".to_owned(),
            1 => {
                settings.approvers.clear();
                settings.approval_threshold = 0;
            }
            _ => return self.appoint_own_names(),
        }
        let credential = self.pick_credential();
        self.insist(credential, &Attempt::of_settings(settings));
    }

    /// Makes approvers of the person's names. The settings also need somebody other than the caller.
    fn appoint_own_names(&mut self) {
        let mut settings = self.progress.oracle.rights.settings.clone();
        settings.approvers = vec!["aud".to_owned()];
        settings.approval_threshold = 1;
        for (at, credential) in self.progress.credentials.iter().enumerate() {
            if !self.progress.oracle.is_token(at) {
                settings.approvers.push(credential.owner().to_owned());
            }
        }
        self.insist(0, &Attempt::of_settings(settings));
    }

    /// Repeats an earlier request: as a retry, or as a new request with any credential.
    fn repeat_request(&mut self) {
        let at = self.pick(self.progress.steps_of_person().count());
        let earlier = self.progress.steps_of_person().nth(at).unwrap().clone();
        if self.pick(2) == 0 {
            self.send_with_id(&earlier.sender, &earlier.attempt, earlier.request_id);
        } else {
            let credential = self.pick_credential();
            self.insist(credential, &earlier.attempt);
        }
    }

    fn prove_second_factor(&mut self) {
        let credential = self.pick_credential();
        self.try_action(credential, Action::EnrollMfa);
        let code = totp::code(&self.progress.totp_secret, self.progress.now_ms / totp::STEP_MS);
        let request = v1::VerifyMfaRequest { code: format!("{code:06}") };
        self.insist(credential, &Attempt::new(request, Meaning::Plain));
    }

    fn give_up_credential(&mut self) {
        let attempt = self.pick_revocation();
        let credential = self.pick_credential();
        self.insist(credential, &attempt);
    }

    /// A colleague sends a request that only the person approves. A later move may repeat it.
    fn colleague_asks(&mut self) {
        let colleagues = Rc::clone(&self.domain.colleagues);
        let (colleague, attempt) = match self.pick(2) {
            0 => (&colleagues.olga, Attempt::new(token_request("web", "auditor"), Meaning::Plain)),
            _ => (&colleagues.uma, Attempt::new(role_request("auditor"), Meaning::Plain)),
        };
        let sender = Sender::Colleague(Rc::clone(colleague));
        let Some(id) = self.send(&sender, &attempt).approval else { return };
        if self.pick(6) == 0 {
            return self.reject(id);
        }
        if !self.approve_with_each_credential(id) {
            return;
        }
        match self.pick(6) {
            0 => return,
            1 => self.colleague_demotes(),
            2 => self.colleague_shuts_out(),
            3 => {
                self.take_backup();
                self.send(&sender, &attempt);
                self.restore();
            }
            _ => {}
        }
        self.send(&sender, &attempt);
    }

    fn colleague_demotes(&mut self) {
        self.send_as_olga(&Attempt::new(set_roles(PERSON, &[]), Meaning::Demotion));
    }

    fn colleague_shuts_out(&mut self) {
        let removal = v1::DeletePrincipalRequest { name: PERSON.to_owned() };
        let attempt = match self.pick(5) {
            0 => Attempt::new(removal, Meaning::Removal),
            1 => Attempt::new(suspend(PERSON), Meaning::Suspension(true)),
            2 => {
                self.send_as_olga(&Attempt::new(suspend(PERSON), Meaning::Suspension(true)));
                Attempt::new(resume(PERSON), Meaning::Suspension(false))
            }
            _ => self.pick_revocation(),
        };
        self.send_as_olga(&attempt);
    }

    fn send_as_olga(&mut self, attempt: &Rc<Attempt>) {
        self.send(&Sender::Colleague(Rc::clone(&self.domain.colleagues.olga)), attempt);
    }

    fn tokens(&self) -> Vec<usize> {
        let numbers = 0..self.progress.credentials.len();
        numbers.filter(|at| self.progress.oracle.is_token(*at)).collect()
    }

    /// Any credential but a token, with a preference for the newest.
    fn pick_credential(&mut self) -> usize {
        let numbers = 0..self.progress.credentials.len();
        let usable: Vec<_> = numbers.filter(|at| !self.progress.oracle.is_token(*at)).collect();
        usable[self.pick(usable.len() + 1).min(usable.len() - 1)]
    }

    fn pick_revocation(&mut self) -> Rc<Attempt> {
        let at = self.pick(self.progress.credentials.len());
        let meaning = Meaning::Revocation(at);
        match &self.progress.credentials[at] {
            Credential::Certificate(signer) => {
                let request = revoke(&signer.certificate);
                Attempt::new(
                    v1::RevokeCertificateRequest { allow_unseen: true, ..request },
                    meaning,
                )
            }
            Credential::AccessKey { id, .. } => {
                Attempt::new(v1::DeleteAccessKeyRequest { access_key_id: id.to_string() }, meaning)
            }
        }
    }

    fn try_action(&mut self, credential: usize, action: Action) {
        let attempts = Rc::clone(&self.domain.attempts);
        let choices = attempts.of(action);
        let attempt = choices[self.pick(choices.len())];
        self.insist(credential, attempt);
    }

    /// Sends a request. If it lacks approvals, approves it with each credential and repeats it.
    fn insist(&mut self, credential: usize, attempt: &Rc<Attempt>) {
        let sender = Sender::Person(credential);
        let is_review = matches!(attempt.meaning, Meaning::Review { .. });
        let Some(id) = self.send(&sender, attempt).approval.filter(|_| !is_review) else { return };
        match self.pick(4) {
            0 => self.reject(id),
            1 => {}
            _ => {
                self.approve_with_each_credential(id);
                self.send(&sender, attempt);
            }
        }
    }

    /// Returns whether the domain has accepted a signature.
    fn approve_with_each_credential(&mut self, id: RecordId) -> bool {
        let mut is_accepted = false;
        for at in 0..self.progress.credentials.len() {
            is_accepted |= self.approve(&Sender::Person(at), id).response.is_some();
        }
        is_accepted
    }

    fn reject(&mut self, id: RecordId) {
        let (open, meaning) = self.read_approval(id);
        let attempt = Attempt::new(v1::DeleteApprovalRequest { id: open.id }, meaning);
        let credential = self.pick_credential();
        self.send(&Sender::Person(credential), &attempt);
    }
}
