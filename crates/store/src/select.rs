//! Builds list queries with optional filters. The SQL has only the filters that are set, as
//! `x = $1 OR $1 IS NULL` would keep both databases from using an index. The text is assembled from
//! constants, and callers' values are always bound as parameters.

use crate::{doc, query::Query};
use mainstay_model::{Error, Result};

use sqlx::{
    Any, AnyConnection, Arguments, AssertSqlSafe, Encode, Type,
    any::{AnyArguments, AnyRow},
};

pub(crate) struct Select {
    sql: String,
    args: AnyArguments,
    /// The number of placeholders in `sql` so far.
    bound: usize,
    /// The number of conditions in `sql` so far.
    conditions: usize,
}

impl Select {
    /// Starts a query with `SELECT .. FROM ..`, without a `WHERE`.
    pub(crate) fn new(start: &'static str) -> Self {
        Select { sql: start.into(), args: AnyArguments::default(), bound: 0, conditions: 0 }
    }

    /// Adds a condition. The caller binds one value for each `?` in it.
    fn push_condition(&mut self, text: &'static str) {
        self.sql.push_str(if self.conditions == 0 { " WHERE " } else { " AND " });
        self.conditions += 1;
        self.push_sql(text);
    }

    /// Appends `text`, and replaces each `?` with the next numbered placeholder: `$1`, `$2`, ...
    fn push_sql(&mut self, text: &'static str) {
        for c in text.chars() {
            if c == '?' {
                self.bound += 1;
                self.sql.push('$');
                self.sql.push_str(&self.bound.to_string());
            } else {
                self.sql.push(c);
            }
        }
    }

    fn bind<V: for<'q> Encode<'q, Any> + Type<Any> + 'static>(&mut self, value: V) -> Result<()> {
        self.args.add(value).map_err(|e| Error::internal(format!("a value does not bind: {e}")))
    }

    /// Adds a condition without values.
    pub(crate) fn and(mut self, condition: &'static str) -> Self {
        self.push_condition(condition);
        self
    }

    /// Adds a condition with one `?`, unless `value` is `None`.
    pub(crate) fn and_if<V: for<'q> Encode<'q, Any> + Type<Any> + 'static>(
        mut self,
        condition: &'static str,
        value: Option<V>,
    ) -> Result<Self> {
        if let Some(value) = value {
            self.push_condition(condition);
            self.bind(value)?;
        }
        Ok(self)
    }

    /// Adds a condition with two `?`, unless `values` is `None`.
    pub(crate) fn and_if_both(
        mut self,
        condition: &'static str,
        values: Option<(String, String)>,
    ) -> Result<Self> {
        if let Some((first, second)) = values {
            self.push_condition(condition);
            self.bind(first)?;
            self.bind(second)?;
        }
        Ok(self)
    }

    /// Adds the condition that one of the alternatives holds, unless there are none. Each has one
    /// `?` for its value.
    pub(crate) fn and_any(mut self, alternatives: Vec<(&'static str, String)>) -> Result<Self> {
        let count = alternatives.len();
        for (i, (condition, value)) in alternatives.into_iter().enumerate() {
            if i == 0 {
                self.push_condition("(");
            }
            self.push_sql(condition);
            self.bind(value)?;
            self.push_sql(if i + 1 == count { ")" } else { " OR " });
        }
        Ok(self)
    }

    /// Adds the condition that skips the earlier pages. Its two `?` take the number and the ID of
    /// the cursor's key. The first page has no key, and gets no condition.
    pub(crate) fn after(
        mut self,
        condition: &'static str,
        key: Option<(i64, String)>,
    ) -> Result<Self> {
        if let Some((number, id)) = key {
            self.push_condition(condition);
            self.bind(number)?;
            self.bind(id)?;
        }
        Ok(self)
    }

    /// Runs the query. `order` is the whole `ORDER BY` clause, and must start with a space.
    pub(crate) async fn rows(
        mut self,
        conn: &mut AnyConnection,
        order: &'static str,
        limit: i64,
    ) -> Result<Vec<AnyRow>> {
        self.push_sql(order);
        self.push_sql(" LIMIT ?");
        self.bind(limit)?;
        Query::with_arguments(AssertSqlSafe(self.sql), self.args).fetch_all(conn).await
    }

    /// Runs the query and parses the documents in its first column.
    pub(crate) async fn docs<T: doc::Document>(
        self,
        conn: &mut AnyConnection,
        order: &'static str,
        limit: i64,
    ) -> Result<Vec<T>> {
        doc::read_all(&self.rows(conn, order, limit).await?)
    }
}
