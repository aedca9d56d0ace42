//! A boxed method must behave as the same `async fn` does.

use mainstay_async_trait::async_trait;
use std::{
    fmt::Display,
    num::ParseIntError,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
};

fn finish<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("nothing here waits"),
    }
}

#[async_trait]
trait Text: Send + Sync {
    async fn holders(
        self: Arc<Self>,
        _: Arc<()>,
        unused: (Arc<()>, u8),
        watched: &Arc<()>,
    ) -> usize;

    async fn collect(
        &mut self,
        words: &[&str],
        last: Option<&str>,
        keep: Box<dyn Fn(&str) -> bool + Send + '_>,
    ) -> &str;

    async fn parse(&self, mut text: String) -> Result<Box<dyn Display>, ParseIntError> {
        if text.is_empty() {
            return Ok(Box::new("nothing"));
        }
        text.push('0');
        Ok(Box::new(text.parse::<u8>()?))
    }
}

#[derive(Default)]
struct Words {
    text: String,
    _held: Arc<()>,
}

#[async_trait]
impl Text for Words {
    async fn holders(
        self: Arc<Self>,
        _: Arc<()>,
        (_, _number): (Arc<()>, u8),
        watched: &Arc<()>,
    ) -> usize {
        Arc::strong_count(watched)
    }

    async fn collect(
        &mut self,
        words: &[&str],
        last: Option<&str>,
        keep: Box<dyn Fn(&str) -> bool + Send + '_>,
    ) -> &str {
        self.text.extend(words.iter().copied().chain(last).filter(|word| keep(word)));
        &self.text
    }
}

#[test]
fn unused_arguments_live_until_the_future_ends() {
    let held = Arc::new(());
    let words: Arc<dyn Text> = Arc::new(Words { text: String::new(), _held: held.clone() });
    let future = words.holders(held.clone(), (held.clone(), 0), &held);
    assert_eq!(Arc::strong_count(&held), 4);
    assert_eq!(finish(future), 4);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn nothing_runs_before_the_first_poll_and_borrows_can_differ() {
    let mut words = Words::default();
    let unwanted = String::from("b");
    drop(words.collect(&["x"], None, Box::new(|_| true)));
    assert_eq!(
        finish(words.collect(&["a", &unwanted], Some("c"), Box::new(|word| word != unwanted))),
        "ac"
    );
}

#[test]
fn results_are_coerced_at_every_exit() {
    let parse = |text: &str| {
        finish(Words::default().parse(text.into())).map(|shown| shown.to_string()).ok()
    };
    assert_eq!(
        [parse(""), parse("7"), parse("x")],
        [Some("nothing".into()), Some("70".into()), None]
    );
}

#[test]
fn a_future_need_not_be_send() {
    #[async_trait(?Send)]
    trait Local {
        async fn read(&self, value: Rc<u8>) -> u8 {
            *value
        }
    }
    impl Local for () {}
    assert_eq!(finish(().read(Rc::new(7))), 7);
}
