//! Commands that run together, from their first request to their replies.
//!
//! `redis-commands-keep-order`: The commands of a group run in their order, and no request of a group is sent before the
//! one before it is answered.
//!
//! `redis-linearizable`: A command or transaction with a result ran exactly once, between its request and its reply. One that
//! is `UNCERTAIN` runs at most once, and one with any other failure never runs.

use super::Draft;
use crate::redis::command::KeyCommand;
use crate::redis::error::{Error, REPLY_TOO_LONG as TOO_LONG, UNREAD};
use crate::redis::resp::reply::{OK, Reply};
use bytes::Bytes;
use synod_proto::kv::query::KEYS_MAX;
use synod_proto::kv::{Action, Answer, Condition, Done, Op, Page, Query, Test, Txn};
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

/// Most bytes of values that the commands of one group bring, unless it has one command.
const GROUP_BYTES_MAX: usize = 1 << 20;
/// Commands whose replies are longer than this run in smaller groups.
const REPLIES_BYTES_MAX: usize = 4 << 20;
/// Longest reply to one command or transaction.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// Reads of values among the actions of one transaction. Two of the largest do not fit into its answer.
const DIRECT_READS_MAX: usize = 1;
/// A group with a second command gets memory for this number of them.
const PIPELINE_COMMANDS: usize = 16;

/// A key whose change prevents a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The key.
    pub key: Bytes,
    /// Its version when the watch began; `None`: it was absent.
    pub version: Option<u64>,
}

/// Commands that run together.
#[derive(Debug, Default)]
pub struct Group {
    commands: Vec<KeyCommand>,
    /// Keys in `commands`.
    keys: usize,
    /// Bytes of values in `commands`.
    bytes: usize,
    /// All commands run at once, or none does.
    is_transaction: bool,
    watched: Vec<Watched>,
    /// The commands are the steps of one.
    is_split: bool,
    /// The replies of the commands that have run.
    replies: Vec<Reply>,
    /// How many commands the present request concerns, and at most. The limit falls when others change the same keys.
    part: usize,
    part_max: Option<usize>,
    way: Way,
    /// The values are too many for one page, so [`Way::Gets`] is no way.
    has_long_reads: bool,
    /// Bytes of values that were read for the present request.
    read_bytes: usize,
    /// Bytes of `replies`, and how many the client has room for.
    reply_bytes: usize,
    room: usize,
    has_changed_keys: bool,
    saw_watched_change: bool,
}

/// What the present request is.
#[derive(Debug, Default)]
enum Way {
    #[default]
    Nothing,
    /// The read of one key.
    Get,
    /// The read of several keys, one for each command.
    Gets,
    /// The put of one key.
    Put,
    /// One command with conditions of its own.
    Conditional,
    /// Actions without conditions, except those of watched keys.
    Direct,
    /// The read of all keys.
    Read { draft: Draft, query: Query, pages: usize },
    /// The changes of a draft, or only a check that it was right.
    Write { replies: Vec<Reply> },
}

/// What a group needs next.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// The outcome of this request, for [`Group::receive`].
    Ask(RequestOp),
    /// Nothing: these are the replies.
    Done(Vec<Reply>),
    /// Nothing: a watched key has changed, and nothing was done.
    Changed,
    /// Nothing: the present request has failed. [`Group::fail`] has the replies.
    Failed(Failure),
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The code of the node.
    pub code: Code,
    /// Its explanation; may be empty.
    pub detail: String,
    /// Whether the request may have changed keys, in spite of the failure.
    pub is_unknown: bool,
}

impl Failure {
    /// The request may have done anything.
    pub fn unexpected(code: Code) -> Failure {
        Failure {
            code,
            detail: String::new(),
            is_unknown: true,
        }
    }
}

impl Group {
    /// A transaction that runs only if these keys have not changed.
    pub fn transaction(commands: Vec<KeyCommand>, watched: Vec<Watched>) -> Group {
        let keys = commands.iter().map(KeyCommand::key_count).sum();
        Group {
            commands,
            keys,
            is_transaction: true,
            watched,
            ..Group::default()
        }
    }

    /// Whether there is no command.
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Adds a command that may run together with the others.
    ///
    /// # Errors
    /// The command, if there is no room for it.
    pub fn push(&mut self, command: KeyCommand) -> Result<(), KeyCommand> {
        let (keys, bytes) = (command.key_count(), command.value_bytes());
        let is_full = self.keys + keys > KEYS_MAX || self.bytes + bytes > GROUP_BYTES_MAX;
        if is_full && !self.is_empty() {
            return Err(command);
        }
        self.keys += keys;
        self.bytes += bytes;
        // Most groups are one command, and the others a pipeline.
        match self.commands.len() {
            0 => self.commands.reserve_exact(1),
            1 => self.commands.reserve_exact(PIPELINE_COMMANDS - 1),
            _ => {}
        }
        self.commands.push(command);
        Ok(())
    }

    /// Notes whether a command changes these keys, or sees another version of them ([`Group::saw_watched_change`]).
    pub fn observe(&mut self, watched: &[Watched]) {
        self.watched = watched.to_vec();
    }

    /// Whether an observed key has changed.
    pub fn saw_watched_change(&self) -> bool {
        self.saw_watched_change
    }

    /// Bytes of values in memory.
    pub fn held_bytes(&self) -> usize {
        self.bytes + self.read_bytes + self.reply_bytes
    }

    /// When the replies have this many bytes, the commands after them are refused.
    pub fn limit_replies(&mut self, room: usize) {
        self.room = room;
    }

    /// Whether some commands have run that may have changed keys.
    pub fn has_changed_keys(&self) -> bool {
        self.has_changed_keys
    }

    /// Begins, or begins again. `unix_ms`: the time that the commands see.
    pub fn begin(&mut self, unix_ms: u64) -> Next {
        let left = self.commands.len() - self.replies.len();
        let has_conditions = self.is_transaction && !self.watched.is_empty();
        if left == 0 && !has_conditions {
            let replies = std::mem::take(&mut self.replies);
            return Next::Done(if self.is_split { vec![merge(replies)] } else { replies });
        }
        if let [command] = &self.commands[..]
            && self.keys > KEYS_MAX
            && !self.is_transaction
            && let Some(steps) = command.split(KEYS_MAX)
        {
            (self.commands, self.keys, self.is_split) = (steps, 0, true);
            self.part_max = Some(1);
            return self.begin(unix_ms);
        }
        if self.keys + self.watched.len() > KEYS_MAX && (self.is_transaction || left == 1) {
            return self.too_large(unix_ms);
        }
        self.part = left.min(self.part_max.unwrap_or(left));
        self.read_bytes = 0;
        let (way, op) = self.choose_way(unix_ms);
        self.way = way;
        Next::Ask(op)
    }

    /// Handles the outcome of the last request.
    pub fn receive(&mut self, outcome: Outcome, unix_ms: u64) -> Next {
        let done = match outcome {
            Outcome::Done(Served::Done(done)) => done,
            Outcome::NotDone {
                code: Code::TooLarge, ..
            } => {
                return if self.shrink() {
                    self.begin(unix_ms)
                } else {
                    self.too_large(unix_ms)
                };
            }
            Outcome::NotDone { code, detail, .. } => {
                let is_unknown = false;
                return Next::Failed(Failure {
                    code,
                    detail,
                    is_unknown,
                });
            }
            Outcome::Unknown { code } => return Next::Failed(Failure::unexpected(code)),
            Outcome::Done(_) => return Next::Failed(Failure::unexpected(Code::Other)),
        };
        match std::mem::take(&mut self.way) {
            Way::Read { draft, query, pages } => match done.answer {
                Answer::Page(page) => self.on_page(draft, &query, pages, *page, unix_ms),
                _ => Next::Failed(Failure::unexpected(Code::Other)),
            },
            way => self.on_answer(way, done, unix_ms),
        }
    }

    /// What the failure of a request means for its commands. Earlier steps of the same command may have changed keys.
    pub fn explain(&self, failure: Failure) -> Failure {
        let is_unknown = failure.is_unknown || self.is_split && self.has_changed_keys;
        Failure { is_unknown, ..failure }
    }

    /// Ends after a failure. The commands of the last request get `error`, and the ones behind them `rest`.
    pub fn fail(mut self, error: &Error, rest: &Error) -> Vec<Reply> {
        if self.is_split {
            return vec![error.clone().into()];
        }
        let mut replies = std::mem::take(&mut self.replies);
        let failed = replies.len() + self.part;
        replies.resize(failed, Reply::Error(error.clone()));
        replies.resize(self.commands.len(), Reply::Error(rest.clone()));
        replies
    }

    fn present_part(&self) -> &[KeyCommand] {
        let begin = self.replies.len();
        &self.commands[begin..begin + self.part]
    }

    /// The simplest request that does it.
    fn choose_way(&self, unix_ms: u64) -> (Way, RequestOp) {
        let part = self.present_part();
        if self.watched.is_empty()
            && let [command] = part
        {
            if let KeyCommand::Get { key } = command {
                return (Way::Get, RequestOp::Get { key: key.clone() });
            }
            if let Some(op) = command.plain_put() {
                return (Way::Put, RequestOp::Write(op));
            }
            if let Some(txn) = command.conditional() {
                return (Way::Conditional, write(txn));
            }
        }
        if self.watched.is_empty()
            && !self.has_long_reads
            && let Some(keys) = gets(part)
        {
            return (Way::Gets, RequestOp::Query(Query::Keys(keys)));
        }
        let observes = !self.is_transaction && !self.watched.is_empty();
        if !observes && let Some(then) = direct(part) {
            let conditions = self.watched.iter().map(Watched::condition).collect();
            let otherwise = vec![];
            return (
                Way::Direct,
                write(Txn {
                    conditions,
                    then,
                    otherwise,
                }),
            );
        }
        let keys = part.iter().flat_map(KeyCommand::keys);
        let draft = Draft::new(
            keys.chain(self.watched.iter().map(|watched| &watched.key)).cloned(),
            unix_ms,
        );
        let query = Query::Keys(draft.keys().cloned().collect());
        let op = RequestOp::Query(query.clone());
        (Way::Read { draft, query, pages: 0 }, op)
    }

    fn on_answer(&mut self, way: Way, done: Done, unix_ms: u64) -> Next {
        let part = self.present_part();
        let replies = match (way, done.answer) {
            (Way::Get, Answer::Found(found)) => vec![Reply::Bulk(found.value)],
            (Way::Get, Answer::NotFound) => vec![Reply::Null],
            (Way::Put, Answer::Written { .. }) => vec![OK],
            (Way::Gets, Answer::Page(page)) if page.next.is_some() => {
                self.has_long_reads = true;
                return self.begin(unix_ms);
            }
            (Way::Gets, Answer::Page(page)) => {
                // The entries are in the order of the keys, without those that are absent.
                let mut entries = page.entries.into_iter().peekable();
                let value = |command: &KeyCommand| match command {
                    KeyCommand::Get { key } => entries
                        .next_if(|entry| entry.key == *key)
                        .map(|entry| entry.value.value),
                    _ => None,
                };
                part.iter().map(value).map(Reply::optional).collect()
            }
            (Way::Conditional, Answer::Txn(txn)) => {
                let replies = part.iter().map(|command| command.conditional_reply(txn.held));
                replies.collect()
            }
            (Way::Direct, Answer::Txn(txn)) if txn.held => {
                let mut answers = txn.answers.into_iter();
                part.iter().map(|command| command.reply(&mut answers)).collect()
            }
            (Way::Write { replies }, Answer::Txn(txn)) if txn.held => replies,
            (Way::Direct, Answer::Txn(_)) => return Next::Changed,
            (Way::Write { .. }, Answer::Txn(_)) => {
                // Others have changed a key since it was read. Fewer commands at once meet fewer others.
                self.shrink();
                return self.begin(unix_ms);
            }
            _ => return Next::Failed(Failure::unexpected(Code::Other)),
        };
        self.finish_part(replies, unix_ms)
    }

    fn on_page(&mut self, mut draft: Draft, query: &Query, pages: usize, mut page: Page, unix_ms: u64) -> Next {
        let entries = std::mem::take(&mut page.entries);
        self.read_bytes += entries.iter().map(|entry| entry.value.value.len()).sum::<usize>();
        if self.read_bytes > REPLIES_BYTES_MAX && self.shrink() {
            return self.begin(unix_ms);
        }
        if self.read_bytes > REPLY_BYTES_MAX {
            return self.refuse(&TOO_LONG, unix_ms);
        }
        entries.into_iter().for_each(|entry| draft.load(entry));
        if let Some(query) = query.after(&page) {
            let op = RequestOp::Query(query.clone());
            self.way = Way::Read {
                draft,
                query,
                pages: pages + 1,
            };
            return Next::Ask(op);
        }
        let has_changed = |watched: &Watched| draft.version(&watched.key) != watched.version;
        if self.watched.iter().any(has_changed) {
            if self.is_transaction {
                return Next::Changed;
            }
            self.saw_watched_change = true;
        }
        let part = self.present_part().iter();
        let replies: Vec<Reply> = part.map(|command| command.run(&mut draft)).collect();
        // Many commands may return the same value.
        let reply_bytes = bytes_of(&replies);
        if reply_bytes > REPLIES_BYTES_MAX && self.shrink() {
            return self.begin(unix_ms);
        }
        if reply_bytes > REPLY_BYTES_MAX {
            return self.refuse(&TOO_LONG, unix_ms);
        }
        let changes = |watched: &Watched| draft.has_changed(&watched.key);
        self.saw_watched_change |= self.watched.iter().any(changes);
        let then = draft.changes();
        // Several pages are several reads. Only a transaction shows that they fit together.
        if then.is_empty() && pages == 0 {
            return self.finish_part(replies, unix_ms);
        }
        self.way = Way::Write { replies };
        Next::Ask(write(Txn {
            conditions: draft.conditions(),
            then,
            otherwise: vec![],
        }))
    }

    fn finish_part(&mut self, replies: Vec<Reply>, unix_ms: u64) -> Next {
        self.has_changed_keys |= !self.present_part().iter().all(KeyCommand::is_read);
        self.reply_bytes += bytes_of(&replies);
        match self.replies.is_empty() {
            true => self.replies = replies,
            false => self.replies.extend(replies),
        }
        self.part = 0;
        if self.is_transaction {
            return Next::Done(std::mem::take(&mut self.replies));
        }
        if self.is_split && self.reply_bytes > REPLY_BYTES_MAX {
            return self.refuse(&TOO_LONG, unix_ms);
        }
        if !self.is_split && self.reply_bytes > self.room {
            let refusal = Reply::Error(UNREAD);
            self.replies.resize(self.commands.len(), refusal);
        }
        self.begin(unix_ms)
    }

    /// Lets fewer commands run at once. Returns `false` if that is impossible.
    fn shrink(&mut self) -> bool {
        let can_shrink = !self.is_transaction && self.part > 1;
        if can_shrink {
            self.part_max = Some(self.part / 2);
        }
        can_shrink
    }

    /// The present command, or the transaction, is refused for its size.
    fn too_large(&mut self, unix_ms: u64) -> Next {
        let error = Error::new("ERR too much at once: at most 1024 keys and 2 MiB, nothing was done");
        self.refuse(&error, unix_ms)
    }

    fn refuse(&mut self, error: &Error, unix_ms: u64) -> Next {
        if self.is_split {
            return Next::Done(vec![error.clone().into()]);
        }
        if self.is_transaction {
            return Next::Done(vec![error.clone().into(); self.commands.len()]);
        }
        self.replies.push(error.clone().into());
        self.part = 0;
        self.begin(unix_ms)
    }
}

impl Watched {
    fn condition(&self) -> Condition {
        Condition {
            key: self.key.clone(),
            test: self.version.map_or(Test::Absent, Test::Version),
        }
    }
}

/// The keys of commands that are all GET.
fn gets(commands: &[KeyCommand]) -> Option<Vec<Bytes>> {
    let key = |command: &KeyCommand| match command {
        KeyCommand::Get { key } => Some(key.clone()),
        _ => None,
    };
    commands.iter().map(key).collect()
}

fn bytes_of(replies: &[Reply]) -> usize {
    replies.iter().map(Reply::bytes).sum()
}

/// The reply of a command from those of its steps.
fn merge(replies: Vec<Reply>) -> Reply {
    let merged = replies.into_iter().reduce(|merged, reply| match (merged, reply) {
        (Reply::Number(sum), Reply::Number(more)) => Reply::Number(sum + more),
        (Reply::Array(mut items), Reply::Array(more)) => {
            items.extend(more);
            Reply::Array(items)
        }
        (error @ Reply::Error(_), _) | (_, error) => error,
    });
    merged.unwrap_or(Reply::Null)
}

/// The actions of all commands, if they need nothing else.
fn direct(commands: &[KeyCommand]) -> Option<Vec<Action>> {
    if commands.iter().all(KeyCommand::is_read) {
        return None; // reads need no entry in the log
    }
    let mut actions = Vec::with_capacity(commands.len());
    if !commands.iter().all(|command| command.push_actions(&mut actions)) {
        return None;
    }
    let reads = actions.iter().filter(|action| matches!(action, Action::Get { .. }));
    (reads.count() <= DIRECT_READS_MAX).then_some(actions)
}

fn write(txn: Txn) -> RequestOp {
    RequestOp::Write(Op::Txn(Box::new(txn)))
}
