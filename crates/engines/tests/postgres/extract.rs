//! PostgreSQL's extract.
