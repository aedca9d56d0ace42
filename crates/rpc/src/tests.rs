//! Calls that share a connection between hosts.

use crate::{
    AgentClient, CallStreams, Dialer, IncomingCall, PeerStream, VerbHandler, serve_connections,
    verbs::SendSpool,
};
use async_trait::async_trait;
use futures::StreamExt;
use mainstay_drivers::progress::Progress;
use mainstay_model::{ClusterId, Result};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::timeout};

const CHUNK: usize = 64 << 10;

/// If `chain` is `stalled`, reads nothing and sends without end. Otherwise echoes its input.
struct Echo;

#[async_trait]
impl VerbHandler for Echo {
    async fn perform(&self, call: IncomingCall, _: Progress, out: CallStreams) -> Result<String> {
        let is_stalled = call.parse::<SendSpool>()?.chain == "stalled";
        while let Some(chunk) =
            if is_stalled { Some(vec![0; CHUNK]) } else { out.read_input().await }
        {
            out.send_chunk(chunk).await?;
        }
        Ok("{}".into())
    }
}

fn connect() -> AgentClient {
    let (connections, incoming) = mpsc::channel::<(Box<dyn PeerStream>, Arc<dyn VerbHandler>)>(1);
    tokio::spawn(serve_connections(incoming));
    let dial: Dialer = Arc::new(move || {
        let (near, far) = tokio::io::duplex(CHUNK);
        assert!(connections.try_send((Box::new(far), Arc::new(Echo))).is_ok());
        Box::pin(async { Ok(Box::new(near) as Box<dyn PeerStream>) })
    });
    AgentClient::remote(dial, "silent")
}

#[tokio::test]
async fn calls_that_are_not_read_hold_no_other_up() {
    let agent = connect();
    let verb = |chain: &str| SendSpool { cluster: ClusterId::new(), chain: chain.into() };
    let others = async {
        let mut stalled = vec![];
        for _ in 0..4 {
            let (send, input) = mpsc::channel(1);
            let unread = agent
                .call_with_input(&verb("stalled"), Some(input), &Progress::default())
                .await
                .unwrap();
            while timeout(Duration::from_millis(200), send.send(vec![0; CHUNK]))
                .await
                .is_ok_and(|sent| sent.is_ok())
            {}
            stalled.push((send, unread));
        }
        let (send, input) = mpsc::channel(1);
        let mut echoed = agent
            .call_with_input(&verb("echoed"), Some(input), &Progress::default())
            .await
            .unwrap();
        for _ in 0..100 {
            send.send(vec![1; CHUNK]).await.unwrap();
            assert_eq!(echoed.next().await.unwrap().unwrap().len(), CHUNK);
        }
        stalled.len()
    };
    assert_eq!(
        timeout(Duration::from_secs(20), others).await.ok(),
        Some(4),
        "a call waits for those that are not read"
    );
}
