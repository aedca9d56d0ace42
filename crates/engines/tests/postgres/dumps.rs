//! PostgreSQL's dumps.
