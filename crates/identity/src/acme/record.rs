//! The stored state of the public certificate, and the schedule of orders.
//!
//! An order asks the CA for a new certificate. A check asks the CA only when to renew the current
//! one (ACME Renewal Information).

use super::{failure::Failure, settings::Settings};
use mainstay_model::{Secret, Time};
use serde::{Deserialize, Serialize};

/// The pauses after the first failures in a row; the last one is repeated. Public CAs allow about
/// five failures an hour.
const PAUSE_MINUTES: [i64; 5] = [2, 8, 32, 120, 240];
/// A restart shortens a pause to this, so that a repair need not wait for hours.
const PAUSE_AFTER_RESTART_MINUTES: i64 = 20;
/// The longest delay of an order, whatever the CA asks for and even if the clock was set back.
const LONGEST_PAUSE_DAYS: i64 = 1;
/// The pause before the first check of the renewal information, and after a failed one. A CA that
/// wants every certificate renewed at once thus gets at most one order an hour.
const SHORTEST_CHECK_PAUSE_SECONDS: i64 = 3600;
/// Let's Encrypt asks for at least two checks a day.
const LONGEST_CHECK_PAUSE_SECONDS: i64 = 12 * 3600;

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
    /// When the certificate was issued.
    pub at: Time,
    /// When the certificate expires.
    pub until: Time,
    /// The time of renewal that the CA suggested last.
    #[serde(default)]
    pub suggested_renewal: Option<Time>,
    /// When to ask the CA for advice again. This is `None` until it was first asked.
    #[serde(default)]
    pub next_check: Option<Time>,
}

/// A CA's advice on the renewal of a certificate.
#[derive(Debug, Clone, Copy)]
pub struct RenewalAdvice {
    /// This is `None` if the CA offers no renewal information.
    pub renew_at: Option<Time>,
    /// When the CA wants to be asked again, if it says so.
    pub ask_again_at: Option<Time>,
}

/// The failures in a row, and when to order again: `at`, or `after_restart` if Mainstay is
/// restarted before then.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Retry {
    attempts: usize,
    reason: String,
    at: Time,
    after_restart: Time,
}

impl IssuedCertificate {
    /// Returns when to renew: after two thirds of the lifetime, or earlier if the CA suggests that.
    fn renewal_time(&self) -> Time {
        let lifetime = self.until.micros() - self.at.micros();
        let latest = Time::from_micros(self.until.micros() - lifetime / 3);
        self.suggested_renewal.map_or(latest, |suggested| suggested.min(latest))
    }
}

impl Record {
    /// Keeps the parts of the stored record that are still valid with these settings. The
    /// certificate of another CA is kept until a new one replaces it.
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

    /// Returns when to order next: after the pause of a failure, or else at the time of renewal.
    /// Without a certificate from the configured CA, that is `now`.
    pub fn next_order(&self, now: Time) -> Time {
        let current =
            self.issued.as_ref().filter(|issued| issued.directory == self.settings.directory);
        let retry = self.retry.as_ref().map(|retry| retry.at);
        retry.or(current.map(IssuedCertificate::renewal_time)).unwrap_or(now)
    }

    /// Returns the certificate if it is time to ask the CA about its renewal.
    pub fn due_for_check(&self, now: Time) -> Option<&IssuedCertificate> {
        let issued = self.issued.as_ref()?;
        let first = issued.at.plus_seconds(SHORTEST_CHECK_PAUSE_SECONDS);
        let is_due = now >= issued.next_check.unwrap_or(first);
        (is_due && issued.directory == self.settings.directory).then_some(issued)
    }

    /// Stores the CA's advice. `None` stands for a failed check, which keeps the earlier advice.
    pub fn end_check(&mut self, advice: Option<RenewalAdvice>, now: Time) {
        let Some(issued) = &mut self.issued else { return };
        let earliest = now.plus_seconds(SHORTEST_CHECK_PAUSE_SECONDS);
        let latest = now.plus_seconds(LONGEST_CHECK_PAUSE_SECONDS);
        issued.next_check = Some(earliest);
        if let Some(advice) = advice {
            issued.suggested_renewal = advice.renew_at;
            issued.next_check = Some(advice.ask_again_at.unwrap_or(latest).clamp(earliest, latest));
        }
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

    /// Stores the new certificate, or the failure with the time of the next attempt. That is the
    /// end of the pause, or the time that the CA has asked for if that is later.
    pub fn end_order(&mut self, result: Result<IssuedCertificate, Failure>, now: Time) {
        match result {
            Ok(issued) => {
                self.issued = Some(issued);
                self.retry = None;
            }
            Err(Failure { reason, retry_at }) => {
                let attempts = self.retry.as_ref().map_or(1, |retry| retry.attempts);
                let requested = retry_at.unwrap_or(now).min(now.plus_days(LONGEST_PAUSE_DAYS));
                let backoff_end = end_of_pause(attempts, now);
                let shortened = backoff_end.min(now.plus_seconds(PAUSE_AFTER_RESTART_MINUTES * 60));
                self.retry = Some(Retry {
                    attempts,
                    reason,
                    at: backoff_end.max(requested),
                    after_restart: shortened.max(requested),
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
            suggested_renewal: None,
            next_check: None,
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
    fn the_ca_can_move_a_renewal_forward_but_not_back() {
        for (suggested, renewal) in
            [(minutes(5), minutes(5)), (START.plus_days(80), START.plus_days(60))]
        {
            let mut record = with_certificate(START.plus_days(90));
            let advice = RenewalAdvice { renew_at: Some(suggested), ask_again_at: None };
            record.end_check(Some(advice), minutes(60));
            record.end_check(None, minutes(780));
            assert_eq!(restart(record, START).next_order(START), renewal);
        }
    }

    #[test]
    fn the_ca_is_asked_every_one_to_twelve_hours() {
        let mut record = with_certificate(START.plus_days(90));
        assert!(record.due_for_check(minutes(59)).is_none());
        assert!(record.due_for_check(minutes(60)).is_some());
        let asking = |ask_again_at| Some(RenewalAdvice { renew_at: None, ask_again_at });
        for (advice, next) in [
            (None, 60),
            (asking(None), 720),
            (asking(Some(minutes(1))), 60),
            (asking(Some(minutes(360))), 360),
            (asking(Some(START.plus_days(400))), 720),
        ] {
            record.end_check(advice, START);
            assert!(record.due_for_check(minutes(next - 1)).is_none(), "{advice:?}");
            assert!(record.due_for_check(minutes(next)).is_some(), "{advice:?}");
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
