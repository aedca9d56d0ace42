//! A thin wrapper of sqlx's queries that returns boxed futures and Mainstay's errors.
//!
//! An `async fn` is compiled in every crate that awaits it. The methods that run a query are
//! neither async nor generic, so sqlx's futures are compiled only here.

use crate::error::error;
use futures::{TryFutureExt, future::BoxFuture};
use mainstay_model::Result;
use sqlx::{
    Any, AnyConnection, Encode, Executor, Row, SqlSafeStr, Type,
    any::{AnyArguments, AnyRow},
};

/// An SQL statement with the values of its parameters.
#[must_use = "a query has no effect until it is run"]
pub(crate) struct Query(sqlx::query::Query<'static, Any, AnyArguments>);

impl Query {
    pub(crate) fn new(sql: impl SqlSafeStr) -> Query {
        Query(sqlx::query(sql))
    }

    pub(crate) fn with_arguments(sql: impl SqlSafeStr, arguments: AnyArguments) -> Query {
        Query(sqlx::query_with(sql, arguments))
    }

    /// Sets the value of the next parameter.
    pub(crate) fn bind<'t, T: Encode<'t, Any> + Type<Any>>(self, value: T) -> Query {
        Query(self.0.bind(value))
    }

    pub(crate) fn execute(self, conn: &mut AnyConnection) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.execute_counted(conn).map_ok(drop))
    }

    /// Runs the statement and returns the number of affected rows.
    pub(crate) fn execute_counted(self, conn: &mut AnyConnection) -> BoxFuture<'_, Result<u64>> {
        Box::pin(self.execute_raw(conn).map_err(error))
    }

    /// Like `execute_counted`, but returns sqlx's error, so that the caller can give a unique
    /// violation its own message.
    pub(crate) fn execute_raw(self, conn: &mut AnyConnection) -> BoxFuture<'_, sqlx::Result<u64>> {
        Box::pin(Executor::execute(conn, self.0).map_ok(|result| result.rows_affected()))
    }

    pub(crate) fn fetch_all(self, conn: &mut AnyConnection) -> BoxFuture<'_, Result<Vec<AnyRow>>> {
        Box::pin(Executor::fetch_all(conn, self.0).map_err(error))
    }

    pub(crate) fn fetch_optional(
        self,
        conn: &mut AnyConnection,
    ) -> BoxFuture<'_, Result<Option<AnyRow>>> {
        Box::pin(Executor::fetch_optional(conn, self.0).map_err(error))
    }

    /// Returns the first column of all rows.
    pub(crate) fn fetch_texts(
        self,
        conn: &mut AnyConnection,
    ) -> BoxFuture<'_, Result<Vec<String>>> {
        let rows = self.fetch_all(conn);
        Box::pin(async move { rows.await?.iter().map(first_text).collect() })
    }

    /// Returns the first column of the first row, if there is a row.
    pub(crate) fn fetch_optional_text(
        self,
        conn: &mut AnyConnection,
    ) -> BoxFuture<'_, Result<Option<String>>> {
        let row = self.fetch_optional(conn);
        Box::pin(async move { row.await?.as_ref().map(first_text).transpose() })
    }

    /// Returns the first column of the first row, if there is a row.
    pub(crate) fn fetch_optional_number(
        self,
        conn: &mut AnyConnection,
    ) -> BoxFuture<'_, Result<Option<i64>>> {
        let row = self.fetch_optional(conn);
        Box::pin(async move { row.await?.as_ref().map(first_number).transpose() })
    }

    /// Returns the first column of the first row, which must exist.
    pub(crate) fn fetch_number(self, conn: &mut AnyConnection) -> BoxFuture<'_, Result<i64>> {
        let number = self.fetch_optional_number(conn);
        Box::pin(async move { number.await?.ok_or_else(|| error(sqlx::Error::RowNotFound)) })
    }
}

fn first_text(row: &AnyRow) -> Result<String> {
    row.try_get(0).map_err(error)
}

fn first_number(row: &AnyRow) -> Result<i64> {
    row.try_get(0).map_err(error)
}
