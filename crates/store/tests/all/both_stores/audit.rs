//! The audit log, and the chain that shows when it was tampered with.

use super::Place;
use crate::support::*;
use mainstay_model::{AuditResult, ErrorKind};
use mainstay_store::{Paging, audit};

pub(super) async fn audit_queries(p: Place) {
    let project = project(&p.store).await.id;
    let mut odd = entry(None, HOSTILE[4], AuditResult::Failed);
    (odd.at, odd.action, odd.object_kind, odd.object_id) =
        (at(-3_600), "token.create".into(), "token".into(), None);
    let all = [
        entry(Some(&project), "token:a", AuditResult::Done),
        odd.clone(),
        entry(Some(&project), "token:b", AuditResult::Refused),
    ];
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(audit::verify(&mut conn).await, Ok(0));
    write!(p.store, |tx| {
        for e in &all {
            audit::append(&mut tx, e).await.unwrap();
        }
    });
    assert_eq!(audit::verify(&mut conn).await, Ok(3));
    let head = audit::head(&mut conn).await.unwrap();
    assert_eq!((head.rows, head.hash.len()), (3, 64));
    let none = audit::AuditFilter::default;
    let newest = [all[2].clone(), odd.clone(), all[0].clone()];
    let named = |name: &str| audit::AuditFilter {
        object: Some(audit::ObjectFilter::Named(name.into())),
        ..none()
    };
    let filters = [
        (named("SHOP"), newest.to_vec()),
        (named("cl_1"), vec![all[2].clone(), all[0].clone()]),
        (named("sh_p"), vec![]),
        (named("%"), vec![]),
        (named("!\\\"\0"), vec![]),
        (none(), newest.to_vec()),
        (
            audit::AuditFilter { project: Some(project.clone()), ..none() },
            vec![all[2].clone(), all[0].clone()],
        ),
        (audit::AuditFilter { actor: Some(HOSTILE[4].into()), ..none() }, vec![odd.clone()]),
        (audit::AuditFilter { action: Some("token.create".into()), ..none() }, vec![odd.clone()]),
        (audit::AuditFilter { object_kind: Some("token".into()), ..none() }, vec![odd.clone()]),
        (
            audit::AuditFilter { object: Some(audit::ObjectFilter::Id("cl_1".into())), ..none() },
            vec![all[2].clone(), all[0].clone()],
        ),
        (audit::AuditFilter { result: Some(AuditResult::Refused), ..none() }, vec![all[2].clone()]),
        (
            audit::AuditFilter { since: Some(at(0)), until: Some(at(1)), ..none() },
            vec![all[2].clone(), all[0].clone()],
        ),
        (audit::AuditFilter { until: Some(at(0)), ..none() }, vec![odd.clone()]),
    ];
    for (filter, expected) in filters {
        assert_eq!(
            audit::list(&mut conn, &filter, &Paging::default()).await.unwrap().items,
            expected,
            "{filter:?}"
        );
    }
    let mut huge = entry(None, &"x".repeat(1_000_000), AuditResult::Refused);
    huge.detail = "y".repeat(1_000_000).into();
    write!(p.store, |tx| audit::append(&mut tx, &huge).await.unwrap());
    let first = audit::list(&mut conn, &none(), &Paging { limit: 1, cursor: None }).await.unwrap();
    assert!(serde_json::to_string(&first.items).unwrap().len() < 20_000, "cut to size");
    assert_eq!(audit::verify(&mut conn).await, Ok(4));
}

pub(super) async fn audit_tampering(p: Place) {
    write!(p.store, |tx| {
        for n in 0..5 {
            audit::append(&mut tx, &entry(None, &format!("token:{n}"), AuditResult::Done))
                .await
                .unwrap();
        }
    });
    let forged = [
        ("UPDATE audit SET doc = replace(doc, 'token:1', 'token:9') WHERE seq = 2", 2),
        ("UPDATE audit SET actor = 'token:9' WHERE seq = 3", 3),
        ("UPDATE audit SET at = at + 1 WHERE seq = 1", 1),
        ("UPDATE audit SET object_id = NULL WHERE seq = 4", 4),
        ("DELETE FROM audit WHERE seq = 3", 3),
        ("DELETE FROM audit WHERE seq = 5", 6 - 1),
        ("UPDATE audit SET seq = 6 WHERE seq = 5", 5),
        ("UPDATE audit_head SET seq = 4", 5),
        ("UPDATE audit_head SET hash = ''", 6),
        ("DELETE FROM audit", 1),
    ];
    for (sql, row) in forged {
        let mut tx = p.store.begin_write().await.unwrap();
        sqlx::query(sql).execute(&mut *tx).await.unwrap();
        let e = audit::verify(&mut tx).await.expect_err(sql);
        assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Integrity, "audit_broken"), "{sql}");
        assert!(e.message.contains(&format!("entry {row} ")), "{sql}: {}", e.message);
        tx.rollback().await.unwrap();
    }
    assert_eq!(audit::verify(&mut p.store.read().await.unwrap()).await, Ok(5));
}
