//! Moves a session's prepared statements. The client decodes rows by the description that it once
//! got, and a server refuses to describe or run a statement whose result has changed since. So the
//! old primary's description is the client's, and the new primary must give the same.
//!
//! A `PinReason` says why a session cannot move to the new primary.

use super::messages::{NodeExchange, Row, message, statement_messages};
use super::tags::frontend;
use mainstay_drivers::sessions::{PinReason, UNKNOWN_PROTOCOL};

pub(super) const STATEMENTS_REASON: PinReason = "prepared statements";

/// Lists the statements in the order of their creation, as one may `EXECUTE` another.
const PREPARED_STATEMENTS: &str = "
SELECT name, statement, from_sql
FROM pg_catalog.pg_prepared_statements
WHERE statement <> pg_catalog.current_query()
ORDER BY prepare_time";

struct Statement {
    name: Vec<u8>,
    text: Vec<u8>,
    /// Whether the SQL command `PREPARE` created the statement, and not a Parse message.
    is_from_sql: bool,
    /// The bodies of ParameterDescription, and of RowDescription or NoData.
    description: [Vec<u8>; 2],
}

impl Statement {
    /// Builds the messages that create the statement again. Parse lists the parameter types in the
    /// same form as ParameterDescription, so that body is reused.
    fn prepare(&self) -> Vec<u8> {
        let [parameter_types, _] = &self.description;
        match self.is_from_sql {
            // The text is the whole query that had the PREPARE. If that has further statements, the
            // server refuses it without running any.
            true => statement_messages(&self.text, &[]),
            false => {
                message(frontend::PARSE, &[&self.name, b"\0", &self.text, b"\0", parameter_types])
            }
        }
    }
}

fn describe(name: &[u8]) -> Vec<u8> {
    message(frontend::DESCRIBE, &[b"S", name, b"\0"])
}

#[derive(Default)]
pub(super) struct Statements {
    named: Vec<Statement>,
    unnamed: Option<Statement>,
}

impl Statements {
    /// Reads the statements from the server. `unnamed` is the body of the last Parse without a
    /// name, which the server does not list.
    pub(super) async fn read(
        node: &mut NodeExchange<'_>,
        unnamed: Option<&[u8]>,
    ) -> Result<Statements, PinReason> {
        let rows = node
            .execute(&statement_messages(PREPARED_STATEMENTS.as_bytes(), &[]))
            .await?
            .map_err(|_| STATEMENTS_REASON)?
            .rows;
        let requests: Vec<_> =
            rows.iter().filter_map(|row| row.first()).map(|name| describe(name)).collect();
        let mut descriptions = node.execute_all(&requests, STATEMENTS_REASON).await?.into_iter();
        let statement = |row: Row| {
            let [name, text, from_sql] = row.try_into().ok()?;
            Some(Statement {
                name,
                text,
                is_from_sql: from_sql == [1],
                description: [descriptions.next()?, descriptions.next()?],
            })
        };
        let named =
            rows.into_iter().map(statement).collect::<Option<_>>().ok_or(UNKNOWN_PROTOCOL)?;
        let Some(text) = unnamed.and_then(|parse| parse.split(|byte| *byte == 0).nth(1)) else {
            return Ok(Statements { named, unnamed: None });
        };
        // The unnamed statement is mostly left over from the last query. If it fails here, it fails
        // for the client too, with or without a promotion.
        let description = node
            .execute(&describe(b""))
            .await?
            .ok()
            .and_then(|reply| reply.descriptions.try_into().ok());
        let unnamed = description.map(|description| Statement {
            name: vec![],
            text: text.into(),
            is_from_sql: false,
            description,
        });
        Ok(Statements { named, unnamed })
    }

    /// Whether a statement may have a constant such as `'01/02/2030'`, which the server parses when
    /// the statement is prepared. Text that is not ASCII counts too, as its meaning depends on
    /// `client_encoding`. If such a setting has changed, preparing it again may change its meaning.
    pub(super) fn have_constants(&self) -> bool {
        self.named
            .iter()
            .any(|statement| statement.text.contains(&b'\'') || !statement.text.is_ascii())
    }

    /// Prepares the statements in a new session. Fails unless they get the same descriptions.
    pub(super) async fn apply(&self, node: &mut NodeExchange<'_>) -> Result<(), PinReason> {
        node.execute_all(
            &self.named.iter().map(Statement::prepare).collect::<Vec<_>>(),
            STATEMENTS_REASON,
        )
        .await?;
        let requests: Vec<_> =
            self.named.iter().map(|statement| describe(&statement.name)).collect();
        let descriptions = node.execute_all(&requests, STATEMENTS_REASON).await?;
        if !descriptions.iter().eq(self.named.iter().flat_map(|statement| &statement.description)) {
            return Err(STATEMENTS_REASON);
        }
        if let Some(unnamed) = &self.unnamed
            && let Ok(reply) = node.execute(&[unnamed.prepare(), describe(b"")].concat()).await?
            && reply.descriptions != unnamed.description
        {
            return Err(STATEMENTS_REASON);
        }
        Ok(())
    }
}
