//! Tests that backups contain all common kinds of database objects, and fail if the backup tool
//! falsely reports success.

use crate::conformance::fixture::*;
use std::{
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    time::Duration,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_kinds_of_things_are_in_a_backup_of_a_replica() {
    on_newest(async |fixture| {
        let common_objects = &fixture.profile.common_objects;
        let primary = fixture.primary("ordinary").await;
        let replica = fixture.replica(&primary, 2).await;
        for statement in common_objects.setup {
            fixture
                .client(&primary)
                .await
                .run(statement)
                .await
                .unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        for statement in common_objects.admin_setup {
            fixture
                .admin(&primary)
                .await
                .run(statement)
                .await
                .unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        let position = fixture.failover().position(&primary).await.unwrap();
        fixture
            .failover()
            .wait_for_position(&replica, &position, Duration::from_secs(20))
            .await
            .unwrap();
        let copy = fixture
            .restore_to_new_cluster("ordinary-copy", &fixture.backup(&replica).await.snapshot)
            .await;
        for node in [&primary, &copy] {
            for (question, answer) in common_objects.expected {
                let result = fixture
                    .engine
                    .capabilities()
                    .assertion_queries
                    .unwrap()
                    .run_query(node, question, Duration::from_secs(20))
                    .await;
                assert_eq!(result.as_deref(), Ok(*answer), "{}: {question}", node.plan.name);
            }
            for statement in common_objects.admin_checks {
                fixture
                    .admin(node)
                    .await
                    .run(statement)
                    .await
                    .unwrap_or_else(|e| panic!("{}: {statement}: {e}", node.plan.name));
            }
        }
        if let Some(scripts) = fixture.engine.capabilities().scripts {
            scripts
                .run(
                    &copy,
                    "CREATE TABLE masked (n int);\nINSERT INTO masked VALUES (7);\n-- done\n",
                )
                .await
                .unwrap();
            let failed = scripts
                .run(&copy, "UPDATE masked SET n = 8;\nUPDATE nowhere SET n = 0")
                .await
                .unwrap_err();
            assert!(failed.code == "script_failed", "{failed:?}");
            assert!(failed.message.contains("nowhere"), "{failed:?}");
            let result = fixture
                .engine
                .capabilities()
                .assertion_queries
                .unwrap()
                .run_query(&copy, "SELECT n FROM masked", Duration::from_secs(20))
                .await;
            assert_eq!(result.as_deref(), Ok("7"));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tool_that_only_says_that_all_went_well_makes_no_backup() {
    on_newest(async |fixture| {
        let Some((name, losing)) = fixture.profile.backup_tool else { return };
        let mut node = fixture.primary("lied-to").await;
        let programs = node.installed.bin_dir.parent().unwrap().to_owned();
        let lying = fixture.dir.path().join("lying");
        node.isolation.sandbox.iter_mut().for_each(|sandbox| sandbox.readable.push(lying.clone()));
        let real = programs.join("bin").join(name);
        for statement in fixture.profile.common_objects.setup {
            fixture
                .client(&node)
                .await
                .run(statement)
                .await
                .unwrap_or_else(|e| panic!("{statement}: {e}"));
        }
        // Some servers record only the second in which a table was created.
        tokio::time::sleep(Duration::from_millis(1100)).await;
        for (n, lie) in [
            "exit 0".to_string(),
            "echo completed OK! >&2".into(),
            format!("{} \"$@\" | head -c 100000", real.display()),
            format!("{} \"$@\" | (head -c 100000; cat >/dev/null)", real.display()),
            format!("{} \"$@\" '{losing}'", real.display()),
        ]
        .iter()
        .enumerate()
        {
            let root = lying.join(n.to_string());
            link_other_programs(&programs, &root, name);
            std::fs::write(root.join("bin").join(name), format!("#!/bin/sh\n{lie}\nexit 0\n"))
                .unwrap();
            std::fs::set_permissions(root.join("bin").join(name), PermissionsExt::from_mode(0o755))
                .unwrap();
            node.installed.bin_dir = root.join("sbin");
            let e = expect_error(fixture.capture(&node).await, lie);
            assert!(!lie.contains(losing) || e.message.contains("run the backup again"), "{e:?}");
            assert_eq!(
                files_containing(&node.paths.run, node.plan.accounts.admin.reveal()),
                Vec::<String>::new(),
                "{lie}"
            );
        }
        assert!(fixture.storage.list().await.unwrap().is_empty());
    })
    .await;
}

/// Returns the names of the files in `dir` that contain this text.
fn files_containing(dir: &Path, text: &str) -> Vec<String> {
    let files = std::fs::read_dir(dir).unwrap().flatten().filter(|e| e.path().is_file());
    let has = |e: &std::fs::DirEntry| {
        String::from_utf8_lossy(&std::fs::read(e.path()).unwrap_or_default()).contains(text)
    };
    files.filter(has).map(|e| e.file_name().to_string_lossy().into_owned()).collect()
}

/// Links all programs of an installation into `root`, except the one with this name.
fn link_other_programs(programs: &Path, root: &Path, name: &str) {
    for dir in ["bin", "sbin"] {
        std::fs::create_dir_all(root.join(dir)).unwrap();
        for program in std::fs::read_dir(programs.join(dir))
            .into_iter()
            .flatten()
            .flatten()
            .filter(|p| p.file_name() != name)
        {
            symlink(program.path(), root.join(dir).join(program.file_name())).unwrap();
        }
    }
}
