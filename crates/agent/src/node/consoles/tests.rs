//! Tests terminal sessions with a fake engine.

use super::{
    session::{Limits, Session},
    *,
};
use async_trait::async_trait;
use mainstay_drivers::console::{ConsoleSession, ConsoleSink};
use mainstay_model::console::{
    ConsoleDone, ConsoleEnded, ConsoleError, ConsoleLanguage, ConsoleOpened, ConsoleOutput,
    ConsolePrompt, MAX_SHOWN_ROWS, MAX_STATEMENT_BYTES,
};
use mainstay_rpc::{CallStreams, OutputReceiver};
use std::sync::atomic::Ordering;

/// An engine that answers `rows N` and `copy N`, runs `sleep` until it is interrupted, and never
/// ends `stuck`.
struct FakeEngine(Arc<FakeInterrupter>);

#[derive(Default)]
struct FakeInterrupter {
    count: AtomicU64,
    arrived: Notify,
}

#[async_trait]
impl Interrupter for FakeInterrupter {
    async fn interrupt(&self) -> Result<()> {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.arrived.notify_one();
        Ok(())
    }
}

#[async_trait]
impl ConsoleSession for FakeEngine {
    fn greeting(&self) -> ConsoleOpened {
        let text = String::new;
        ConsoleOpened {
            node: text(),
            engine: text(),
            version: text(),
            user: text(),
            database: None,
            language: ConsoleLanguage::Commands.into(),
            writable: true,
        }
    }
    fn prompt(&self) -> ConsolePrompt {
        ConsolePrompt { text: "> ".into(), more: false, in_transaction: false, confirm: None }
    }
    fn push_line(&mut self, line: &str) -> Result<Vec<String>> {
        Ok(line.split(';').map(String::from).collect())
    }
    fn clear_input(&mut self) {}
    fn is_destructive(&self, statement: &str) -> bool {
        statement == "flush"
    }
    async fn run(&mut self, statement: &str, sink: &mut dyn ConsoleSink) -> Result<()> {
        match statement.split_once(' ') {
            Some(("rows", n)) => {
                let rows = vec![vec![Some("x".repeat(100))]; n.parse().unwrap()];
                sink.send(ConsoleOutput::Rows { rows }).await?;
                sink.send(ConsoleOutput::Done(ConsoleDone::default())).await
            }
            Some(("copy", n)) => {
                for _ in 0..n.parse().unwrap() {
                    sink.send_raw(b"a\t\xff\n").await?;
                }
                sink.send(ConsoleOutput::Done(ConsoleDone::default())).await
            }
            _ if statement == "sleep" => {
                self.0.arrived.notified().await;
                sink.send(ConsoleOutput::Error(ConsoleError::default())).await
            }
            _ if statement == "stuck" => std::future::pending().await,
            _ => sink.send(ConsoleOutput::Done(ConsoleDone::default())).await,
        }
    }
    async fn wait_for_message(&mut self) -> Result<ConsoleOutput> {
        std::future::pending().await
    }
    fn interrupter(&self) -> Arc<dyn Interrupter> {
        self.0.clone()
    }
}

struct Client {
    interrupter: Arc<FakeInterrupter>,
    lines: mpsc::Sender<String>,
    output: OutputReceiver,
    serving: tokio::task::JoinHandle<ConsoleEnded>,
}

const MS: fn(u64) -> Duration = Duration::from_millis;
const HOUR: Duration = Duration::from_secs(3600);

fn open(limits: Limits) -> Client {
    open_with(limits, false)
}

fn open_with(limits: Limits, wants_full_output: bool) -> Client {
    let interrupter = Arc::new(FakeInterrupter::default());
    let (lines, inbox) = mpsc::channel(8);
    let (streams, output) = CallStreams::pair();
    let connection = Box::new(FakeEngine(interrupter.clone()));
    let serving = tokio::spawn(async move {
        let mut session = Session {
            node: "shop-1",
            cluster: "shop",
            confirm_deletions: true,
            wants_full_output,
            connection,
            lines: inbox,
            interrupts: Arc::default(),
            streams,
            limits,
        };
        session.serve().await
    });
    Client { interrupter, lines, output, serving }
}

impl Client {
    async fn next_output(&mut self) -> ConsoleOutput {
        serde_json::from_slice(&self.output.next().await.expect("it goes on")).unwrap()
    }
    async fn until_prompt(&mut self) -> Vec<ConsoleOutput> {
        let mut outputs = Vec::new();
        loop {
            match self.next_output().await {
                ConsoleOutput::Prompt(_) => return outputs,
                output => outputs.push(output),
            }
        }
    }
}

#[tokio::test]
async fn a_session_without_input_is_closed() {
    let mut client = open(Limits { idle: MS(20), ..Limits::default() });
    client.until_prompt().await;
    assert_eq!(client.serving.await.unwrap().code, "idle");
}

#[tokio::test]
async fn long_statements_are_cancelled_and_stuck_ones_close_the_connection() {
    let mut client = open(Limits { idle: HOUR, statement: MS(20), cancel: MS(20) });
    client.until_prompt().await;
    client.lines.send("sleep".into()).await.unwrap();
    let outputs = client.until_prompt().await;
    assert!(
        matches!(&outputs[..], [ConsoleOutput::Error(_), ConsoleOutput::Notice { text }] if text.contains("10 min")),
        "{outputs:?}"
    );
    assert_eq!(client.interrupter.count.load(Ordering::Acquire), 1);
    client.lines.send("stuck".into()).await.unwrap();
    assert_eq!(client.serving.await.unwrap().code, "node_gone");
}

#[tokio::test]
async fn deletions_need_the_name_of_the_cluster() {
    let mut client = open(Limits::default());
    client.until_prompt().await;
    for (answer, is_run) in [("yes", false), ("shop-1", false), (" shop ", true)] {
        client.lines.send("flush;other".into()).await.unwrap();
        assert!(
            matches!(client.next_output().await, ConsoleOutput::Notice { text } if text.contains("shop"))
        );
        assert!(
            matches!(client.next_output().await, ConsoleOutput::Prompt(p) if p.confirm.as_deref() == Some("shop"))
        );
        client.lines.send(answer.into()).await.unwrap();
        let outputs = client.until_prompt().await;
        match is_run {
            true => assert!(
                matches!(&outputs[..], [ConsoleOutput::Done(_), ConsoleOutput::Done(_)]),
                "{outputs:?}"
            ),
            // The rest of the line is not run either.
            false => assert!(
                matches!(&outputs[..], [ConsoleOutput::Error(e), ConsoleOutput::Notice { .. }] if e.message.contains("not run")),
                "{outputs:?}"
            ),
        }
    }
}

#[tokio::test]
async fn a_client_that_leaves_cancels_its_statement() {
    let mut client = open(Limits::default());
    client.until_prompt().await;
    client.lines.send("sleep".into()).await.unwrap();
    tokio::task::yield_now().await;
    drop(client.output);
    assert_eq!(client.serving.await.unwrap().code, "closed");
    assert_eq!(client.interrupter.count.load(Ordering::Acquire), 1);
}

#[tokio::test]
async fn long_output_is_truncated() {
    let mut client = open(Limits::default());
    client.until_prompt().await;
    client.lines.send("rows 7".into()).await.unwrap();
    let outputs = client.until_prompt().await;
    assert!(matches!(&outputs[1], ConsoleOutput::Done(done) if done.cut.is_none()), "{outputs:?}");
    client.lines.send(format!("rows {}", MAX_SHOWN_ROWS + 5)).await.unwrap();
    let outputs = client.until_prompt().await;
    let ConsoleOutput::Rows { rows } = &outputs[0] else { panic!("{outputs:?}") };
    let ConsoleOutput::Done(done) = &outputs[1] else { panic!("{outputs:?}") };
    assert_eq!(
        (rows.len(), done.cut.as_deref()),
        (
            MAX_SHOWN_ROWS,
            Some("truncated: the first 1000 of 1005 rows are shown; use LIMIT to get fewer")
        )
    );
    client.lines.send("x".repeat(MAX_STATEMENT_BYTES + 1)).await.unwrap();
    let outputs = client.until_prompt().await;
    assert!(
        matches!(&outputs[..], [ConsoleOutput::Error(e)] if e.message.contains("64 KiB")),
        "{outputs:?}"
    );
}

#[tokio::test]
async fn a_script_gets_all_of_it_and_copies_byte_by_byte() {
    let mut client = open_with(Limits::default(), true);
    client.until_prompt().await;
    client.lines.send("rows 30000".into()).await.unwrap();
    let outputs = client.until_prompt().await;
    assert!(
        matches!(&outputs[..], [ConsoleOutput::Rows { rows }, ConsoleOutput::Done(d)] if rows.len() == 30_000 && d.cut.is_none())
    );
    client.lines.send("copy 500000".into()).await.unwrap();
    let outputs = client.until_prompt().await;
    let bytes = |output: &ConsoleOutput| {
        if let ConsoleOutput::Data { bytes } = output { bytes.clone() } else { vec![] }
    };
    assert!(
        outputs.iter().flat_map(bytes).eq(b"a\t\xff\n".repeat(500_000)),
        "{} messages",
        outputs.len()
    );
    assert!(outputs.len() < 50);
    assert!(matches!(outputs.last(), Some(ConsoleOutput::Done(d)) if d.cut.is_none()));
}
