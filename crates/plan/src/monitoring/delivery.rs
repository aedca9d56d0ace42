//! Decides when a notification that could not be delivered is sent again, and when it is given up.
//!
//! A server that refuses a notification will refuse it again, so the next ones must not wait long
//! for it. If the server does not respond, they would all fail: they wait, in order.

use mainstay_model::{Time, notification::Notification};

/// Seconds before each retry; the last value repeats.
const RETRY_DELAYS: [i64; 8] = [2, 10, 30, 60, 120, 300, 600, 900];
/// How long a server that does not respond is retried.
const MAX_RETRY_SECONDS: f64 = 86_400.0;
/// How often a notification is sent to a server that refuses it.
const MAX_TRIES_IF_REFUSED: u32 = 5;
/// After this many failures in a row, there is an alert.
pub const ALERT_AFTER_FAILURES: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryDecision {
    Again(Time),
    GiveUp,
}

/// Decides what happens to a notification whose delivery has failed. `is_transient` means that the
/// server did not respond, as opposed to a refusal. `tries` counts the attempts for this
/// notification, and `failures` the failures in a row for the notifier, which set the delay.
pub fn after_failure(
    notice: &Notification,
    tries: u32,
    failures: u32,
    is_transient: bool,
    now: Time,
) -> RetryDecision {
    let is_too_old = now.seconds_since(notice.at) >= MAX_RETRY_SECONDS;
    let gives_up = if is_transient { is_too_old } else { tries >= MAX_TRIES_IF_REFUSED };
    if gives_up {
        return RetryDecision::GiveUp;
    }
    let index = (failures.max(1) as usize - 1).min(RETRY_DELAYS.len() - 1);
    RetryDecision::Again(now.plus_seconds(RETRY_DELAYS[index]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use {
        mainstay_model::NotificationId, mainstay_model::ProjectId,
        mainstay_model::notification::NotificationKind,
    };

    const THEN: Time = Time::from_micros(1_795_000_000_000_000);

    fn notice() -> Notification {
        Notification {
            link: None,
            manual_link: None,
            id: NotificationId::new(),
            project: ProjectId::new(),
            kind: NotificationKind::Test,
            at: THEN,
            cluster: None,
            object_kind: "notifier".into(),
            object: "nf_1".into(),
            needs_no_action: true,
            title: String::new(),
            text: String::new(),
        }
    }

    #[test]
    fn a_server_that_is_away_is_waited_for_a_day() {
        let n = notice();
        let mut now = THEN;
        let mut tries = 0;
        while let RetryDecision::Again(at) = after_failure(&n, tries + 1, tries + 1, true, now) {
            assert!(at > now);
            assert!(at <= now.plus_seconds(900));
            (now, tries) = (at, tries + 1);
        }
        assert!((86_400.0..=87_300.0).contains(&now.seconds_since(THEN)), "{now}");
        assert!(tries < 120, "{tries}");
    }

    #[test]
    fn a_refused_message_soon_makes_way() {
        let n = notice();
        let gives_up = |tries, failures| {
            after_failure(&n, tries, failures, false, THEN) == RetryDecision::GiveUp
        };
        assert!(!gives_up(4, 4));
        assert!(gives_up(5, 5));
        assert!(!gives_up(1, 100));
    }

    #[test]
    fn one_that_waited_for_long_is_still_tried_once() {
        let late = THEN.plus_days(3);
        assert_eq!(after_failure(&notice(), 1, 1, true, late), RetryDecision::GiveUp);
    }
}
