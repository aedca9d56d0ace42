//! The available engines.
