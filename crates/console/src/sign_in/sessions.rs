//! The open sessions, in memory.
//!
//! A call needs two tokens. Scripts cannot read the *cookie*, but a browser sends the cookie to
//! every port of the host. Only the console's own origin has the *secret*.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::token::{TokenDigest, generate_token};
use crate::{domain::Domain, error::CallError};

const SESSIONS_MAX: usize = 4096;
/// A further sign-in ends the person's oldest session, so nobody can fill the table alone.
const SESSIONS_PER_PRINCIPAL_MAX: usize = 8;

pub(crate) struct Session {
    /// The name in the audit log. Empty if the certificate of each domain has the name.
    pub(crate) principal: String,
    /// The first domain is the default.
    pub(crate) domains: Vec<Domain>,
    pub(crate) expires_ms: u64,
}

pub(crate) struct SessionTokens {
    pub(crate) cookie: String,
    pub(crate) secret: String,
}

/// Oldest first.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<Vec<OpenSession>>);

struct OpenSession {
    cookie: TokenDigest,
    secret: TokenDigest,
    session: Arc<Session>,
}

impl Sessions {
    pub(crate) fn open(&self, session: Session, now_ms: u64) -> Result<SessionTokens, CallError> {
        let mut open = self.unexpired(now_ms);
        let is_own = |other: &OpenSession| other.session.principal == session.principal;
        if open.iter().filter(|other| is_own(other)).count() >= SESSIONS_PER_PRINCIPAL_MAX
            && let Some(oldest) = open.iter().position(is_own)
        {
            open.remove(oldest);
        }
        if open.len() >= SESSIONS_MAX {
            return Err(CallError::sign_in_failed("The console has too many sessions; try later."));
        }
        let tokens = SessionTokens { cookie: generate_token(), secret: generate_token() };
        open.push(OpenSession {
            cookie: TokenDigest::of(&tokens.cookie),
            secret: TokenDigest::of(&tokens.secret),
            session: Arc::new(session),
        });
        Ok(tokens)
    }

    pub(crate) fn find<'a>(
        &self,
        mut cookies: impl Iterator<Item = &'a [u8]>,
        secret: &str,
        now_ms: u64,
    ) -> Option<Arc<Session>> {
        let secret = TokenDigest::of(secret);
        let open = self.unexpired(now_ms);
        let found = open.iter().find(|it| it.secret == secret)?;
        cookies.any(|it| TokenDigest::of(it) == found.cookie).then(|| Arc::clone(&found.session))
    }

    pub(crate) fn close(&self, session: &Arc<Session>, now_ms: u64) {
        self.unexpired(now_ms).retain(|it| !Arc::ptr_eq(&it.session, session));
    }

    fn unexpired(&self, now_ms: u64) -> MutexGuard<'_, Vec<OpenSession>> {
        let mut open = self.0.lock();
        open.retain(|it| now_ms < it.session.expires_ms);
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(sessions: &Sessions, name: &str) -> SessionTokens {
        sessions
            .open(Session { principal: name.into(), domains: vec![], expires_ms: 10 }, 0)
            .unwrap()
    }

    fn is_valid(sessions: &Sessions, tokens: &SessionTokens, now_ms: u64) -> bool {
        sessions.find([tokens.cookie.as_bytes()].into_iter(), &tokens.secret, now_ms).is_some()
    }

    #[test]
    fn a_session_ends_at_its_expiry() {
        let sessions = Sessions::default();
        let amy = open(&sessions, "amy");
        assert!(is_valid(&sessions, &amy, 9));
        assert!(!is_valid(&sessions, &amy, 10));
    }

    #[test]
    fn the_tokens_of_two_people_do_not_combine() {
        let sessions = Sessions::default();
        let cookie = open(&sessions, "amy").cookie;
        assert!(!is_valid(&sessions, &SessionTokens { cookie, ..open(&sessions, "bob") }, 0));
    }

    #[test]
    fn many_sign_ins_end_only_the_same_persons_sessions() {
        let sessions = Sessions::default();
        let amy = open(&sessions, "amy");
        let bob: Vec<_> =
            (0..=SESSIONS_PER_PRINCIPAL_MAX).map(|_| open(&sessions, "bob")).collect();
        assert!(!is_valid(&sessions, &bob[0], 0));
        assert!(is_valid(&sessions, &bob[1], 0) && is_valid(&sessions, &amy, 0));
    }
}
