//! Decides whether a request is sent again after a failure.

use std::time::Duration;

use http::{Method, StatusCode};

/// The most attempts for one request, failed connections included. More would mainly delay the error.
pub const MAX_ATTEMPTS: usize = 5;
/// The budget looks at the current period of this length, and at the one before.
const PERIOD: Duration = Duration::from_secs(5);
/// The retries that two periods allow without any request: ten a second.
const FREE_RETRIES: u32 = 100;
/// So many requests earn one retry: 20 %.
const REQUESTS_PER_RETRY: u32 = 5;

/// The reason why an attempt brought no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptFailure {
    /// The connection ended before a byte of the request was sent.
    Unsent,
    /// The backend closed a connection that had been idle, probably before it saw the request.
    ClosedWhileIdle,
    /// The backend said with GOAWAY or REFUSED_STREAM that it did not process the request.
    Refused,
    /// The backend closed the connection, or sent something that is not HTTP.
    NoAnswer,
    /// The machine of the backend is silent or down.
    MachineLost,
    /// The backend was silent for too long.
    BackendTimeout,
    /// The client was silent for too long within its body.
    ClientTimeout,
    /// The body of the client was malformed or incomplete.
    ClientBody,
}

impl AttemptFailure {
    /// Whether the failure counts as an error of the backend. A lost machine says nothing about the program on it.
    pub fn blames_backend(self) -> bool {
        match self {
            Self::NoAnswer | Self::BackendTimeout => true,
            Self::Unsent
            | Self::ClosedWhileIdle
            | Self::Refused
            | Self::MachineLost
            | Self::ClientTimeout
            | Self::ClientBody => false,
        }
    }
}

/// The step after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterFailure {
    /// The request is sent again.
    Retry,
    /// The client gets this status.
    Answer(StatusCode),
}

/// Whether a request may reach a backend twice.
pub fn is_repeatable(method: &Method, has_body: bool) -> bool {
    !has_body && matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Decides about a request after `attempts` attempts. Only a retry that adds to the load of the backends costs budget.
pub fn after_failure(
    failure: AttemptFailure,
    is_repeatable: bool,
    attempts: usize,
    budget: &mut RetryBudget,
    now: Duration,
) -> AfterFailure {
    let has_attempts = attempts < MAX_ATTEMPTS;
    let retries = match failure {
        AttemptFailure::BackendTimeout => return AfterFailure::Answer(StatusCode::GATEWAY_TIMEOUT),
        AttemptFailure::ClientTimeout => return AfterFailure::Answer(StatusCode::REQUEST_TIMEOUT),
        AttemptFailure::ClientBody => return AfterFailure::Answer(StatusCode::BAD_REQUEST),
        AttemptFailure::Unsent => has_attempts,
        AttemptFailure::ClosedWhileIdle | AttemptFailure::Refused | AttemptFailure::MachineLost => {
            has_attempts && is_repeatable
        }
        AttemptFailure::NoAnswer => has_attempts && is_repeatable && budget.spend(now),
    };
    if retries {
        AfterFailure::Retry
    } else {
        AfterFailure::Answer(StatusCode::BAD_GATEWAY)
    }
}

/// Keeps retries from multiplying the load of a pool that is failing.
#[derive(Debug, Clone, Copy, Default)]
pub struct RetryBudget {
    period_start: Duration,
    /// The counts of the current period and of the one before.
    requests: [u32; 2],
    retries: [u32; 2],
}

impl RetryBudget {
    /// Counts a new request.
    pub fn earn(&mut self, now: Duration) {
        self.advance(now);
        self.requests[0] += 1;
    }

    fn spend(&mut self, now: Duration) -> bool {
        self.advance(now);
        let allowed = FREE_RETRIES + self.requests.iter().sum::<u32>() / REQUESTS_PER_RETRY;
        let has_room = self.retries.iter().sum::<u32>() < allowed;
        self.retries[0] += u32::from(has_room);
        has_room
    }

    fn advance(&mut self, now: Duration) {
        let age = now.saturating_sub(self.period_start);
        if age >= PERIOD {
            let keep = |counts: [u32; 2]| [0, if age < PERIOD * 2 { counts[0] } else { 0 }];
            *self = Self {
                period_start: now,
                requests: keep(self.requests),
                retries: keep(self.retries),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::AttemptFailure::*;
    use super::*;

    #[test]
    fn only_unsent_and_harmless_requests_are_repeated() {
        // The last column is the status for the client, or nothing for a retry.
        for (failure, method, has_body, attempts, wanted) in [
            (Unsent, Method::POST, true, 1, None),
            (Unsent, Method::GET, false, MAX_ATTEMPTS, Some(502)),
            (NoAnswer, Method::GET, false, 1, None),
            (NoAnswer, Method::HEAD, false, 4, None),
            (NoAnswer, Method::OPTIONS, false, MAX_ATTEMPTS, Some(502)),
            (NoAnswer, Method::GET, true, 1, Some(502)),
            (NoAnswer, Method::DELETE, false, 1, Some(502)),
            (ClosedWhileIdle, Method::GET, false, 1, None),
            (Refused, Method::GET, false, 1, None),
            (Refused, Method::POST, true, 1, Some(502)),
            (MachineLost, Method::GET, false, 1, None),
            (MachineLost, Method::POST, false, 1, Some(502)),
            (BackendTimeout, Method::GET, false, 1, Some(504)),
            (ClientTimeout, Method::PUT, true, 1, Some(408)),
            (ClientBody, Method::PUT, true, 1, Some(400)),
        ] {
            let (repeatable, mut budget) = (is_repeatable(&method, has_body), RetryBudget::default());
            let found = after_failure(failure, repeatable, attempts, &mut budget, Duration::ZERO);
            let wanted = wanted.map_or(AfterFailure::Retry, |code| {
                AfterFailure::Answer(StatusCode::from_u16(code).unwrap())
            });
            assert_eq!(found, wanted, "{failure:?} {method}");
        }
    }

    #[test]
    fn the_budget_is_a_fifth_of_the_requests_and_ten_a_second() {
        let mut budget = RetryBudget::default();
        // The time in seconds, new requests, and how many of 1,000 failures are repeated.
        for (seconds, requests, failure, wanted) in [
            (0, 1000, NoAnswer, 300),
            (1, 0, MachineLost, 1000),
            (6, 50, NoAnswer, 10),
            (20, 0, NoAnswer, 100),
        ] {
            let now = Duration::from_secs(seconds);
            (0..requests).for_each(|_| budget.earn(now));
            let retries = (0..1000)
                .filter(|_| after_failure(failure, true, 1, &mut budget, now) == AfterFailure::Retry);
            assert_eq!(retries.count(), wanted, "at {seconds} s");
        }
    }
}
