//! Line editing for the console. The history is kept in memory only. The line editor blocks, so it
//! runs on its own thread.

use crate::{exit::Outcome, output};
use mainstay_model::{Error, ErrorCode};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use rustyline::{Config, Editor, error::ReadlineError, history::MemHistory};
use tokio::sync::mpsc;

pub enum KeyboardInput {
    Line(String),
    /// Ctrl-C.
    Interrupted,
    /// Ctrl-D on an empty line, or the terminal was closed.
    Ended,
}

/// The handle of the line editor's thread, which answers each prompt with one input.
pub struct Keyboard {
    prompts: std::sync::mpsc::Sender<String>,
    inputs: mpsc::UnboundedReceiver<KeyboardInput>,
    /// The terminal's settings before the line editor changed them.
    saved_termios: Option<Termios>,
}

const HISTORY_LINES: usize = 500;

impl Keyboard {
    pub fn open() -> Outcome<Keyboard> {
        let saved_termios = tcgetattr(std::io::stdin()).ok();
        let (prompts, prompt_receiver) = std::sync::mpsc::channel::<String>();
        let (input_sender, inputs) = mpsc::unbounded_channel();
        let unusable = |e: ReadlineError| {
            Error::failed(ErrorCode::Terminal, format!("cannot read from this terminal: {e}"))
        };
        let config = Config::builder()
            .max_history_size(HISTORY_LINES)
            .map_err(unusable)?
            .auto_add_history(false)
            .build();
        let mut editor =
            Editor::<(), MemHistory>::with_history(config, MemHistory::new()).map_err(unusable)?;
        std::thread::spawn(move || {
            for prompt in prompt_receiver {
                // The prompt has the name of a database, which a client may have chosen.
                let input = match editor.readline(&output::escaped(&prompt)) {
                    Ok(line) => {
                        let _ = editor.add_history_entry(&line);
                        KeyboardInput::Line(line)
                    }
                    Err(ReadlineError::Interrupted) => KeyboardInput::Interrupted,
                    Err(_) => KeyboardInput::Ended,
                };
                if input_sender.send(input).is_err() {
                    return;
                }
            }
        });
        Ok(Keyboard { prompts, inputs, saved_termios })
    }

    /// Shows the prompt and starts to read a line. `next_input` returns the answer.
    pub fn prompt(&self, prompt: String) {
        let _ = self.prompts.send(prompt);
    }

    /// Waits for the answer to the last prompt. The future may be dropped without losing input.
    pub async fn next_input(&mut self) -> KeyboardInput {
        self.inputs.recv().await.unwrap_or(KeyboardInput::Ended)
    }

    /// Restores the terminal's settings if the editor's thread is still waiting for keys.
    pub fn restore_terminal(&self, is_typing: bool) {
        if is_typing {
            if let Some(saved_termios) = &self.saved_termios {
                let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, saved_termios);
            }
            eprintln!();
        }
    }
}
