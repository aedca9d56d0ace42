//! Input and output of the interactive console.

pub mod keyboard;
pub mod paper;
pub mod statement;
