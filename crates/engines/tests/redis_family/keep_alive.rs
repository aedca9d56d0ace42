//! Tests a backup whose storage stalls, and a server whose clients use all connections.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storage_that_pauses_for_longer_than_the_server_waits_gets_all_of_it() {
    for bed in beds().await {
        let node = bed.primary("pauses").await;
        fill(&node, 24).await;
        let _: () = admin(&node, "CONFIG SET repl-timeout 3").await;
        let mut source = bed.backups().capture(&node, &Progress::default()).await.unwrap();
        let read = tokio::task::spawn_blocking(move || {
            let entry = source.next().unwrap().unwrap();
            let SourceEntryKind::File { open, .. } = entry.kind else { panic!("not a stream") };
            let mut reader = open().unwrap();
            let mut piece = vec![0; 4 << 20];
            reader.read_exact(&mut piece).unwrap();
            // The server looks once a second.
            std::thread::sleep(Duration::from_secs(7));
            let rest = std::io::copy(&mut reader, &mut std::io::sink()).unwrap();
            drop(reader);
            source.finish().map(|facts| (rest, facts))
        });
        let (rest, _) = read.await.unwrap().unwrap();
        assert!(rest > 8 << 20, "{rest}");
        bed.stop(&node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_whose_clients_hold_every_connection_says_so() {
    for bed in beds().await {
        let mut node = bed.node("full", 1);
        node.plan.settings.insert("maxclients".into(), "100".into());
        bed.engine.server().unwrap().bootstrap(&node).await.unwrap();
        bed.start(&node).await;
        bed.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
        let mut pool = vec![];
        while let Ok(link) =
            login(&node, "default", node.plan.accounts.user.password.reveal()).await
        {
            pool.push(link);
            assert!(pool.len() <= 100);
        }
        let refused = bed.backups().capture(&node, &Progress::default()).await.err().unwrap();
        assert!(refused.code == "connections_full", "{refused:?}");
        assert!(refused.message.contains("maxclients"), "{refused:?}");
        assert!(refused.is_transient(), "{refused:?}");
        let seen = bed.probe(&node).await;
        assert!(seen.detail.as_ref().is_some_and(|d| d.contains("no free connection")), "{seen:?}");
        drop(pool);
        eventually("it is seen again", || async {
            bed.probe(&node).await.state == EngineState::Ready
        })
        .await;
        bed.stop(&node).await;
    }
}
