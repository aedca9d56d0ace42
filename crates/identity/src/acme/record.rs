//! What is stored about the public certificate, and when the next order is due.

use super::{failure::Failure, settings::Settings};
use mainstay_model::{Secret, Time};
use serde::{Deserialize, Serialize};

/// The pauses after the first failures in a row; the last one is repeated. Public CAs allow about
/// five failures an hour.
const PAUSE_MINUTES: [i64; 5] = [2, 8, 32, 120, 240];
/// A restart shortens a pause to this, so that a repair need not wait for hours.
const PAUSE_AFTER_RESTART_MINUTES: i64 = 20;
/// Neither a CA nor a clock that was set back delays an order for longer.
const LONGEST_PAUSE_DAYS: i64 = 1;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    pub settings: Settings,
    /// The account's URL and key, as JSON.
    pub account: Option<Secret>,
    pub issued: Option<IssuedCertificate>,
    retry: Option<Retry>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct IssuedCertificate {
    pub directory: String,
    pub chain: String,
    pub key: Secret,
    pub at: Time,
    pub until: Time,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Retry {
    attempts: usize,
    reason: String,
    at: Time,
    after_restart: Time,
}

impl IssuedCertificate {
    /// After two thirds of its lifetime.
    fn renewal(&self) -> Time {
        let lifetime = self.until.micros() - self.at.micros();
        Time::from_micros(self.until.micros() - lifetime / 3)
    }
}

impl Record {
    /// What still holds after a start with these settings. The certificate of another CA is kept
    /// until a new one replaces it.
    pub fn resume(stored: Option<Record>, settings: Settings, now: Time) -> Record {
        let Some(stored) = stored else {
            return Record { settings, account: None, issued: None, retry: None };
        };
        let before = &stored.settings;
        let account = stored
            .account
            .filter(|_| before.directory == settings.directory && before.email == settings.email);
        let issued = stored.issued.filter(|_| before.name == settings.name);
        let shortened = |retry: Retry| {
            let at = retry.after_restart.min(now.plus_days(LONGEST_PAUSE_DAYS));
            Retry { at, after_restart: at, ..retry }
        };
        let retry = stored.retry.filter(|_| *before == settings).map(shortened);
        Record { settings, account, issued, retry }
    }

    pub fn next_order(&self, now: Time) -> Time {
        let current =
            self.issued.as_ref().filter(|issued| issued.directory == self.settings.directory);
        let retry = self.retry.as_ref().map(|retry| retry.at);
        retry.or(current.map(IssuedCertificate::renewal)).unwrap_or(now)
    }

    /// Why the last order failed, and what to do.
    pub fn failure(&self) -> Option<&str> {
        self.retry.as_ref().map(|retry| retry.reason.as_str())
    }

    /// Counts an order as failed until it has ended. This is stored before the CA is asked, so that
    /// a crash loop pauses too.
    pub fn begin_order(&mut self, now: Time) {
        let attempts = self.retry.as_ref().map_or(0, |retry| retry.attempts) + 1;
        let at = end_of_pause(attempts, now);
        let reason =
            "Mainstay was interrupted during the last order; if that repeats, see its log".into();
        self.retry = Some(Retry { attempts, reason, at, after_restart: at });
    }

    pub fn end_order(&mut self, result: Result<IssuedCertificate, Failure>, now: Time) {
        match result {
            Ok(issued) => {
                self.issued = Some(issued);
                self.retry = None;
            }
            Err(Failure { reason, retry_at }) => {
                let attempts = self.retry.as_ref().map_or(1, |retry| retry.attempts);
                let asked = retry_at.unwrap_or(now).min(now.plus_days(LONGEST_PAUSE_DAYS));
                let own = end_of_pause(attempts, now);
                let shortened = own.min(now.plus_seconds(PAUSE_AFTER_RESTART_MINUTES * 60));
                self.retry = Some(Retry {
                    attempts,
                    reason,
                    at: own.max(asked),
                    after_restart: shortened.max(asked),
                });
            }
        }
    }
}

fn end_of_pause(attempts: usize, now: Time) -> Time {
    let minutes = PAUSE_MINUTES[attempts.clamp(1, PAUSE_MINUTES.len()) - 1];
    now.plus_seconds(minutes * 60)
}

#[cfg(test)]
mod tests {
    use super::{super::settings::Challenge, *};

    const START: Time = Time::from_micros(1_800_000_000_000_000);

    fn settings() -> Settings {
        let directory = "https://ca.test/dir".into();
        Settings {
            name: "db.test".into(),
            directory,
            directory_ca: None,
            email: None,
            challenge: Challenge::TlsAlpn,
        }
    }

    fn minutes(count: i64) -> Time {
        START.plus_seconds(count * 60)
    }

    fn with_certificate(until: Time) -> Record {
        let mut record = Record::resume(None, settings(), START);
        record.account = Some(Secret::new("{}"));
        record.begin_order(START);
        let issued = IssuedCertificate {
            directory: settings().directory,
            chain: String::new(),
            key: Secret::new(""),
            at: START,
            until,
        };
        record.end_order(Ok(issued), START);
        record
    }

    /// The minutes of the first seven orders.
    fn orders(mut after_begin: impl FnMut(Record, Time) -> Record) -> Vec<i64> {
        let mut record = Record::resume(None, settings(), START);
        let mut times = vec![];
        for _ in 0..7 {
            let now = record.next_order(START);
            times.push((now.micros() - START.micros()) / 60_000_000);
            record.begin_order(now);
            record = after_begin(record, now);
        }
        times
    }

    fn refuse(mut record: Record, now: Time) -> Record {
        record.end_order(Err(Failure::new("refused")), now);
        record
    }

    fn restart(record: Record, now: Time) -> Record {
        let stored = serde_json::to_string(&record).unwrap();
        Record::resume(serde_json::from_str(&stored).unwrap(), settings(), now)
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
        for (until, renewal) in [
            (START.plus_days(90), START.plus_days(60)),
            (START.plus_days(6), START.plus_days(4)),
            (minutes(3), minutes(2)),
        ] {
            let record = restart(with_certificate(until), START);
            assert_eq!((record.next_order(START), record.failure()), (renewal, None));
        }
    }

    #[test]
    fn no_hour_has_more_than_five_orders_also_in_a_crash_loop() {
        assert_eq!(orders(refuse), [0, 2, 10, 42, 162, 402, 642]);
        assert_eq!(orders(restart), [0, 2, 10, 42, 162, 402, 642]);
        let restarted = orders(|record, now| restart(refuse(record, now), now));
        assert_eq!(restarted, [0, 2, 10, 30, 50, 70, 90]);
    }

    #[test]
    fn the_pause_that_a_ca_asks_for_is_kept_for_up_to_a_day() {
        for (asked, next) in [
            (minutes(1), minutes(2)),
            (minutes(180), minutes(180)),
            (START.plus_days(400), START.plus_days(1)),
        ] {
            let mut record = Record::resume(None, settings(), START);
            record.begin_order(START);
            record.end_order(
                Err(Failure { reason: "too many orders".into(), retry_at: Some(asked) }),
                START,
            );
            assert_eq!(record.next_order(START), next);
            assert_eq!(restart(record, START).next_order(START), next);
        }
    }

    #[test]
    fn changed_settings_keep_only_what_still_fits() {
        let renewal = START.plus_days(60);
        for (changed, has_account, has_certificate, next) in [
            (Settings { name: "other.test".into(), ..settings() }, true, false, START),
            (
                Settings { directory: "https://other.test/dir".into(), ..settings() },
                false,
                true,
                START,
            ),
            (Settings { email: Some("ops@db.test".into()), ..settings() }, false, true, renewal),
            (Settings { challenge: Challenge::Http(80), ..settings() }, true, true, renewal),
        ] {
            let failed = refuse(with_certificate(START.plus_days(90)), START);
            let record = Record::resume(Some(failed), changed.clone(), START);
            let kept = (
                record.account.is_some(),
                record.issued.is_some(),
                record.next_order(START),
                record.failure(),
            );
            assert_eq!(kept, (has_account, has_certificate, next, None), "{changed:?}");
        }
    }
}
