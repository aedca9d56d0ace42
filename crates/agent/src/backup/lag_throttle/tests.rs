//! Tests when the throttle pauses a backup, and that a reader obeys it.

use super::*;
use mainstay_model::{ErrorCode, Time};

fn limits() -> LagLimits {
    LagLimits {
        primary: mainstay_testkit::FakeWorld::new().plan(
            "memo",
            &mainstay_model::ClusterId::new(),
            1,
        ),
        lag_bytes: 100 << 20,
        lag_seconds: 60.0,
        wait_seconds: 600,
    }
}

fn rule() -> LagRule {
    LagRule {
        limits: limits(),
        replica_name: "shop-2".into(),
        paused_since: None,
        last_known: Lag::default(),
    }
}

fn mib(n: u64) -> Lag {
    Lag { bytes: Some(n << 20), seconds: None }
}

fn unknown() -> Lag {
    Lag::default()
}

#[test]
fn it_stops_beyond_the_limit_and_goes_on_at_half_of_it() {
    let mut rule = rule();
    let start = Instant::now();
    let at = |s: u64| start + Duration::from_secs(s);
    let paused = |decision: ThrottleDecision, seconds: u64| {
        assert!(
            matches!(decision, ThrottleDecision::Pause(message) if message.ends_with(&format!("(for {seconds} s)")))
        )
    };
    assert_eq!(
        rule.check(unknown(), at(0)),
        ThrottleDecision::Continue,
        "an unknown lag changes nothing"
    );
    assert_eq!(rule.check(mib(100), at(1)), ThrottleDecision::Continue);
    assert_eq!(
        rule.check(mib(101), at(2)),
        ThrottleDecision::Pause("paused: shop-2 is 101 MiB behind its primary (for 0 s)".into())
    );
    paused(rule.check(mib(60), at(40)), 30);
    paused(rule.check(unknown(), at(70)), 60);
    assert_eq!(rule.check(mib(50), at(80)), ThrottleDecision::Continue);
    assert_eq!(
        rule.check(mib(60), at(90)),
        ThrottleDecision::Continue,
        "only while it is paused half counts"
    );
    let late = Lag { bytes: Some(0), seconds: Some(61.0) };
    assert_eq!(
        rule.check(late, at(100)),
        ThrottleDecision::Pause(
            "paused: shop-2 is 0 MiB and 61 s behind its primary (for 0 s)".into()
        )
    );
}

#[test]
fn a_pause_has_an_end_and_each_begins_anew() {
    let mut rule = rule();
    let start = Instant::now();
    let at = |s: u64| start + Duration::from_secs(s);
    assert!(matches!(rule.check(mib(200), at(0)), ThrottleDecision::Pause(_)));
    assert!(matches!(rule.check(mib(200), at(599)), ThrottleDecision::Pause(_)));
    assert_eq!(rule.check(mib(10), at(599)), ThrottleDecision::Continue);
    assert!(matches!(rule.check(mib(200), at(700)), ThrottleDecision::Pause(_)));
    assert!(matches!(rule.check(unknown(), at(1299)), ThrottleDecision::Pause(_)));
    let ThrottleDecision::GiveUp(e) = rule.check(mib(300), at(1300)) else {
        panic!("it waits for ever")
    };
    assert!(e.code == "source_behind", "{e:?}");
    assert!(e.is_transient(), "{e:?}");
    assert!(e.message.contains("300 MiB"), "{e:?}");
}

#[test]
fn a_reader_waits_until_it_may_go_on_and_ends_when_it_may_not() {
    let progress = Progress::default();
    let throttle = Arc::new(LagThrottle::new(&limits(), "shop-2", &progress));
    let mut reader =
        throttled(Box::new(|| Ok(Box::new(io::Cursor::new(vec![7; 10])))), throttle.clone())()
            .unwrap();
    let mut byte = [0];
    reader.read_exact(&mut byte).unwrap();
    throttle.apply(ThrottleDecision::Pause("pauses".into()));
    assert_eq!(progress.sample().sentence, "pauses");
    let reading = std::thread::spawn(move || {
        let mut rest = vec![];
        let read = reader.read_to_end(&mut rest);
        read.map(|_| rest)
    });
    std::thread::sleep(Duration::from_millis(50));
    assert!(!reading.is_finished());
    throttle.apply(ThrottleDecision::Continue);
    assert_eq!(reading.join().unwrap().unwrap(), [7; 9]);
    assert_eq!(progress.sample().sentence, "");
    throttle.apply(ThrottleDecision::GiveUp(Error::unavailable(
        ErrorCode::SourceBehind,
        "too far behind",
    )));
    assert!(throttled(Box::new(|| Ok(Box::new(io::empty()))), throttle.clone())().is_err());
    assert_eq!(throttle.failure().unwrap().code, "source_behind");
}

#[test]
fn positions_say_more_than_the_replica_itself() {
    let observation = |bytes: u64, lag: Option<u64>| NodeObservation {
        position: Some(mainstay_model::node::WalPosition::from_bytes("h", String::new(), bytes)),
        lag_bytes: lag,
        ..NodeObservation::unknown(Time(0), "")
    };
    assert_eq!(Lag::between(&observation(10, Some(1)), &observation(50, None)).bytes, Some(40));
    assert_eq!(
        Lag::between(&observation(10, Some(1)), &NodeObservation::unknown(Time(0), "gone")).bytes,
        Some(1)
    );
}
