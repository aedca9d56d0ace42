//! Tests a backup whose storage stalls, and a server whose clients use all connections.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storage_that_pauses_for_longer_than_the_server_waits_gets_all_of_it() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("pauses").await;
        fill_with_noise(&node, 24).await;
        let _: () = run_as_admin(&node, "CONFIG SET repl-timeout 3").await;
        let mut source = fixture.backups().capture(&node, &Progress::default()).await.unwrap();
        let read = tokio::task::spawn_blocking(move || {
            let entry = source.next().unwrap().unwrap();
            let SourceEntryKind::File { open, .. } = entry.kind else { panic!("not a stream") };
            let mut reader = open().unwrap();
            let mut piece = vec![0; 4 << 20];
            reader.read_exact(&mut piece).unwrap();
            // The server checks the timeout once a second.
            std::thread::sleep(Duration::from_secs(7));
            let rest = std::io::copy(&mut reader, &mut std::io::sink()).unwrap();
            drop(reader);
            source.finish().map(|metadata| (rest, metadata))
        });
        let (rest, _) = read.await.unwrap().unwrap();
        assert!(rest > 8 << 20, "{rest}");
        fixture.stop(&node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_whose_clients_hold_every_connection_says_so() {
    for fixture in redis_fixtures().await {
        let mut node = fixture.node("full", 1);
        node.plan.settings.insert("maxclients".into(), "100".into());
        fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
        fixture.start(&node).await;
        fixture.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
        let mut pool = vec![];
        while let Ok(connection) =
            login(&node, "default", node.plan.accounts.user.password.reveal()).await
        {
            pool.push(connection);
            assert!(pool.len() <= 100);
        }
        let refused = fixture.backups().capture(&node, &Progress::default()).await.err().unwrap();
        assert!(refused.code == "connections_full", "{refused:?}");
        assert!(refused.message.contains("maxclients"), "{refused:?}");
        assert!(refused.is_transient(), "{refused:?}");
        let observation = fixture.probe(&node).await;
        assert!(
            observation.detail.as_ref().is_some_and(|d| d.contains("no free connection")),
            "{observation:?}"
        );
        drop(pool);
        eventually("it is seen again", || async {
            fixture.probe(&node).await.state == EngineState::Ready
        })
        .await;
        fixture.stop(&node).await;
    }
}
