//! Input and output of the interactive console.

pub mod keyboard;
pub mod renderer;
pub mod statement;
