//! Checks for restore tests: `CHECK TABLE` and a row count of each table, and signs of corruption
//! in the server's log.

use crate::connect::{admin_session, ident};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Sensitive, backup::Check, text::pluralize};

/// A MERGE table has no rows of its own, and is reported as corrupt if one of its parts was dropped.
const TABLES: &str = "
SELECT TABLE_SCHEMA, TABLE_NAME
FROM information_schema.TABLES
WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') AND NOT ENGINE <=> 'MRG_MyISAM'
    AND TABLE_SCHEMA NOT IN ('sys', 'information_schema', 'performance_schema')
ORDER BY TABLE_SCHEMA, TABLE_NAME";

/// Runs `CHECK TABLE` on each table and counts its rows, which reads them.
pub(super) async fn check_all_tables(node: &Node) -> Result<Vec<Check>> {
    const ACTION: &str = "checking its tables";
    let mut session = admin_session(node).await?.with_long_timeout();
    let mut tables = 0u64;
    let mut rows = 0u64;
    let mut problems = vec![];
    for table in session.rows(ACTION, TABLES).await? {
        let [Some(database), Some(name)] = table.as_slice() else { continue };
        let table = format!("{}.{}", ident(database), ident(name));
        let messages = session.rows(ACTION, &format!("CHECK TABLE {table}")).await?;
        // The columns are `Table`, `Op`, `Msg_type` and `Msg_text`. Corruption is reported as an
        // error, so notes and warnings are ignored.
        for row in messages {
            if let [_, _, Some(kind), text] = row.as_slice()
                && kind.eq_ignore_ascii_case("error")
            {
                let text = Sensitive(text.as_deref().unwrap_or_default());
                problems.push(format!("{database}.{name}: {text}"));
            }
        }
        let counted = session.scalar(ACTION, &format!("SELECT COUNT(*) FROM {table}")).await;
        match counted {
            Ok(count) => rows += count.parse::<u64>().unwrap_or(0),
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => problems.push(format!("{database}.{name}: {}", e.message)),
        }
        tables += 1;
    }
    let detail = if problems.is_empty() {
        format!("CHECK TABLE found no errors in {}", pluralize(tables, "table"))
    } else {
        problems.join("; ")
    };
    Ok(vec![
        Check::new("check_table", problems.is_empty(), detail),
        Check::new("row_counts", true, format!("{} can be read", pluralize(rows, "row"))),
    ])
}

/// Whether this line of the error log reports corruption or a crash.
pub(super) fn reports_damage(line: &str) -> bool {
    const DAMAGE: [&str; 7] = [
        "got signal",
        "Assertion failure",
        "is corrupted",
        "is marked as crashed",
        "page corruption",
        "Incorrect key file",
        "checksum mismatch",
    ];
    DAMAGE.iter().any(|phrase| line.contains(phrase))
}
