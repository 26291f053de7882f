//! Helpers for the tests of this package and of those above it.

#![allow(missing_docs, clippy::unwrap_used, reason = "test support")]

mod comparison;
mod grammar;
mod recording;
mod replies;
mod server;

pub use crate::value::Value;
pub use comparison::{Comparison, Difference, End, Pair, Side, check_replies};
pub use grammar::Grammar;
pub use server::{Connection, Server, pipeline, unix_ms};

use crate::Executor;
use crate::program::{Body, Outcome, Program, RedisUnit};
use bytes::Bytes;
use synod_engine::kv::testing::Programs;

/// A store on which each program runs and is applied at once.
pub struct Store {
    pub log: Programs,
    pub executor: Executor,
    /// The protocol, user and scripts of the next program.
    pub program: Program,
    pub db: u8,
}

/// The words of a line, which are separated by single spaces. `''` is the empty word.
pub fn words(line: &str) -> Vec<Bytes> {
    let word = |word: &str| Bytes::copy_from_slice(if word == "''" { b"" } else { word.as_bytes() });
    line.split(' ').map(word).collect()
}

/// It has the oldest protocol version that serves clients.
impl Default for Store {
    fn default() -> Store {
        let mut log = Programs::new();
        log.upgrade(6);
        Store { log, executor: Executor::default(), program: Program::default(), db: 0 }
    }
}

impl Store {
    /// Runs one program with these units.
    pub fn run(&mut self, bodies: Vec<Body>) -> Vec<Outcome> {
        self.program.units = bodies.into_iter().map(|body| RedisUnit { db: self.db, body }).collect();
        self.log.run(|view| self.executor.run_program(&self.program, view))
    }

    /// Runs the commands as one transaction, and returns the steps that it was charged.
    pub fn steps_of(&mut self, commands: Vec<Vec<Bytes>>) -> u64 {
        self.program.units = vec![RedisUnit { db: self.db, body: Body::Transaction { watched: Vec::new(), commands } }];
        self.log.run(|view| {
            let budget = view.steps_left();
            self.executor.run_program(&self.program, view);
            budget - view.steps_left()
        })
    }

    /// The reply to a command that does not block.
    pub fn call(&mut self, words: Vec<Bytes>) -> Value {
        match &self.run(vec![Body::Command(words)])[..] {
            [Outcome::Reply(bytes)] => Value::parse(bytes).unwrap().0,
            other => panic!("{other:?} instead of a reply"),
        }
    }

    /// The same as text: see [`words`] and [`Value`].
    pub fn ask(&mut self, line: &str) -> String {
        self.call(words(line)).to_string()
    }
}
