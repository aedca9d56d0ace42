//! Random draws without replacement: every item is drawn before any is repeated.

use rand::{rngs::StdRng, seq::SliceRandom};

/// Deals all of its cards in a random order before it deals one again.
pub struct Deck<T> {
    all: Vec<T>,
    left: Vec<T>,
}

impl<T: Clone> Deck<T> {
    pub fn new(all: Vec<T>) -> Self {
        Deck { all, left: vec![] }
    }

    pub fn draw(&mut self, rng: &mut StdRng) -> T {
        if self.left.is_empty() {
            self.left.clone_from(&self.all);
            self.left.shuffle(rng);
        }
        self.left.pop().expect("a deck has cards")
    }

    pub fn put_on_top(&mut self, card: T) {
        self.left.push(card);
    }

    pub fn put_at_bottom(&mut self, card: T) {
        self.left.insert(0, card);
    }
}
