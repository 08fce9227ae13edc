//! Bounds the questions to servers, and lets equal questions share one answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::setback::Setback;

/// Maximum number of open questions. Each has a connection, and perhaps a process.
const QUESTIONS_MAX: usize = 64;
/// The same for one server, so that a silent one leaves room for the others. OpenSSH drops logins from the tenth on.
const QUESTIONS_OF_SERVER_MAX: usize = 8;

/// All that decides about an answer. Nobody gets an answer by the login or the rights of another user.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VersionQuestion {
    pub(crate) target: (String, String),
    /// The digest that the service runs.
    pub(crate) present: String,
    pub(crate) login: Vec<u8>,
    pub(crate) host_keys: String,
    pub(crate) may_reach_host: bool,
    /// Present if the gateway judges the question by this token.
    pub(crate) token: Option<model::AccessId>,
}

/// The commit or the exact image that a server names.
#[derive(Clone)]
pub(crate) struct NewestVersion {
    pub(crate) version: String,
    /// The platforms for which the registry has the image; empty for a commit.
    pub(crate) platforms: Vec<String>,
}

impl NewestVersion {
    pub(crate) fn commit(version: String) -> Self {
        Self {
            version,
            platforms: Vec::new(),
        }
    }
}

/// The last answer to a question. It lives while a following holds it.
pub(crate) struct SharedAnswer {
    /// With the time at which the server was asked.
    last: Mutex<Option<(Instant, Result<NewestVersion, Setback>)>>,
    server: Arc<Semaphore>,
    all: Arc<Semaphore>,
}

pub(crate) struct SharedAnswers {
    questions: BTreeMap<VersionQuestion, Weak<SharedAnswer>>,
    servers: BTreeMap<String, Weak<Semaphore>>,
    all: Arc<Semaphore>,
}

fn shared<K: Ord, V>(known: &mut BTreeMap<K, Weak<V>>, key: K, make: impl FnOnce() -> V) -> Arc<V> {
    if let Some(value) = known.get(&key).and_then(Weak::upgrade) {
        return value;
    }
    known.retain(|_, value| value.strong_count() > 0);
    let value = Arc::new(make());
    known.insert(key, Arc::downgrade(&value));
    value
}

/// The host in the address of a repository or an image.
fn server_of(address: &str) -> &str {
    let server = match address.split_once("://") {
        Some((_, rest)) => rest.split('/').next(),
        None => address.split(['/', ':']).next(),
    };
    server
        .and_then(|server| server.rsplit('@').next())
        .unwrap_or_default()
}

impl SharedAnswers {
    pub(crate) fn new() -> Self {
        Self {
            questions: BTreeMap::new(),
            servers: BTreeMap::new(),
            all: Arc::new(Semaphore::new(QUESTIONS_MAX)),
        }
    }

    pub(crate) fn of(&mut self, question: VersionQuestion) -> Arc<SharedAnswer> {
        let server = server_of(&question.target.0).to_owned();
        let server = shared(&mut self.servers, server, || {
            Semaphore::new(QUESTIONS_OF_SERVER_MAX)
        });
        let all = self.all.clone();
        shared(&mut self.questions, question, || SharedAnswer {
            last: Mutex::new(None),
            server,
            all,
        })
    }
}

impl SharedAnswer {
    /// Waits until the server may get another question.
    pub(crate) async fn turn(&self) -> [Option<SemaphorePermit<'_>>; 2] {
        [self.server.acquire().await.ok(), self.all.acquire().await.ok()]
    }

    /// Returns an answer for which the server was asked at `since` or later.
    pub(crate) async fn get(
        &self,
        since: Instant,
        ask: impl Future<Output = Result<NewestVersion, Setback>>,
    ) -> Result<NewestVersion, Setback> {
        let mut last = self.last.lock().await;
        if let Some((at, answer)) = &*last
            && *at >= since
        {
            return answer.clone();
        }
        let _turn = self.turn().await;
        last.insert((Instant::now(), ask.await)).1.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::time::Duration;

    use super::*;

    fn question(url: &str, login: &str) -> VersionQuestion {
        VersionQuestion {
            target: (url.into(), String::new()),
            login: login.into(),
            ..VersionQuestion::default()
        }
    }

    #[tokio::test]
    async fn only_an_equal_question_of_the_same_time_shares_an_answer() {
        let (mut answers, now) = (SharedAnswers::new(), Instant::now());
        let _held = answers.of(question("a", ""));
        let later = now + Duration::from_secs(3600);
        for (login, since, newest, wanted) in [
            ("", now, "1", "1"),
            ("", now, "2", "1"),
            ("key", now, "3", "3"),
            ("", later, "4", "4"),
        ] {
            let answer = answers.of(question("a", login));
            let ask = ready(Ok(NewestVersion::commit(newest.to_owned())));
            assert_eq!(answer.get(since, ask).await.unwrap().version, wanted);
        }
    }

    #[tokio::test]
    async fn a_silent_server_leaves_room_for_others() {
        let (mut answers, now) = (SharedAnswers::new(), Instant::now());
        for n in 0..QUESTIONS_MAX {
            let answer = answers.of(question(&format!("user{n}@silent.test:{n}/a"), ""));
            tokio::spawn(async move { answer.get(now, pending()).await });
            tokio::task::yield_now().await;
        }
        assert_eq!(
            answers.all.available_permits(),
            QUESTIONS_MAX - QUESTIONS_OF_SERVER_MAX
        );
    }
}
