//! The commands of a script, separated by line ends or `;`.
//!
//! ```text
//! cluster 3 [apart] [led by n1] [pre_vote=off] [backoff=off] [cache_bytes=0] [read_lease=500ms] [version=2]
//!                              creates a founded cluster without a leader; apart: without starting its nodes;
//!                              version: the highest version of the protocol that its nodes know, 1 if not given
//! cluster 3 confirmation=off   READ_POSITION confirms no leader, as in older builds
//! cluster 3 alpha=2 [machines=5]    members can change: version 3 with this α, PROGRESS every 100 ms, and promotion
//!                              after a second; machines: spare nodes run too, and every --cluster lists all
//! node n4 lists n1 n2 n4       adds or replaces a node, with this --cluster
//! start n1 [read_lease=0ms] [version=2] [lists=5], crash n1, shutdown n1    lists: --cluster has the ids 1 to 5
//! erase n1, save n1, restore n1    deletes, copies, or restores the copy of the data directory
//! meet n1 n2                   the two nodes dial each other
//! meet                         all nodes dial the peers that they want to reach
//! open n1                      the client opens its session at n1
//! put n1 x=1, get n2 x [--stale], del n1 x, cas n1 x --old 1 2
//!                              the client sends a request to a node
//! txn n1 if x absent, put x 1, else, incr n    the client sends a transaction; commas separate its clauses
//! redis n1 RPUSH q a, LPOP q   the client sends a program; `WATCH key revision` first makes it one transaction
//! watch n2 x                   the client watches the keys with prefix x, after the last revision that it was told
//! fill n1 x 700000             puts a value of 700000 bytes
//! again n2 [#2]                the client retries its last write (#2: the one before), with the same sequence number
//! decide n2                    the client asks whether its last write ran, and prevents it if not (version 2)
//! finish-upgrade n1            an operator asks for the change to the node's highest version of the protocol
//! members n1 [add n4 n5] [replica n6] [remove n1], members n1 [cancel | leader n2 | prefer n2]
//!                              an operator who has seen the node's newest configuration sends a request
//! deliver [[n1 ->] n2] [KIND]  delivers messages; each receiver processes its messages in one turn
//! drop, repeat [[n1 ->] n2] [KIND] [#2]    loses or duplicates messages (#2: only the second match)
//! keep [[n1 ->] n2] [KIND]     messages are received but not processed, so a crash of the sender does not lose them
//! hold [[n1 ->] n2] [KIND], release    delays messages, so that no command delivers them; ends all delays
//! settle                       delivers messages until the network is empty
//! wait [n1] 600ms              time passes at all nodes or one node, without deliveries
//! wait n1                      time passes until the node's next deadline
//! sleep n1 600ms               the machine is suspended: only its boot-time clock and its wall clock advance
//! run 2s                       time passes at all nodes, and messages are delivered immediately
//! run until n1 proposes        the same until n1 has proposed a configuration; its ACCEPTs wait in the network
//! campaign n1                  time passes at n1 until it starts an election
//! elect n1                     the same until it is the leader, with all messages delivered
//! cut n1 [-> n2], heal         messages are lost, including those in the network; ends this
//! hold-sync n1, sync n1        the disk stops syncing; syncs everything, and again in each turn
//! begin-sync n1, end-sync n1   the same, but one sync covers only the records that were waiting when it began
//! acceptor n1 down|up          the acceptor fails; restarts
//! room n1 1000000              sets the free space of the disk in bytes
//! snapshot n1                  takes a snapshot, and removes the entries that it replaces from the log
//! damage n1                    flips a bit in the newest snapshot
//! corrupt n1                   changes the applied state without a log entry
//! status [n1], disk n1, waiting, show|hide heartbeats|records|founding|reports|all
//! ```

use super::{SentMessage, Stage, words};
use std::str::FromStr;
use std::time::Duration;
use synod_engine::kv::{Op, Range};
use synod_engine::machine::{Input, Settings};
use synod_gateway::command::{TxnLines, parse_line};
use synod_paxos::NodeId;
use synod_proto::units::parse_duration;
use synod_proto::wire::hello::{FEATURE_PROGRESS, FEATURE_READ_CONFIRMATION};
use synod_proto::wire::{Request, RequestOp};

/// Time limit for a node to begin or win an election.
const ELECTION_MAX: Duration = Duration::from_secs(5);

impl Stage {
    /// Executes one line. Returns its output.
    pub fn play(&mut self, line: &str) -> Vec<String> {
        line.split(';').for_each(|command| self.command(command.trim()));
        self.take_lines()
    }

    fn command(&mut self, command: &str) {
        let (verb, rest) = command.split_once(' ').unwrap_or((command, ""));
        let words: Vec<&str> = rest.split_whitespace().collect();
        match (verb, words.as_slice()) {
            ("cluster", [count, options @ ..]) => self.cluster(parsed(count), options),
            ("node", [id, "lists", listed @ ..]) => self.another_node(node(id), listed),
            ("start", [id, options @ ..]) => {
                let settings = &mut self.node(node(id)).settings;
                options.iter().for_each(|option| set_option(settings, option));
                self.start_and_meet(node(id));
            }
            ("crash", [id]) => self.crash(node(id)),
            ("erase", [id]) => self.erase(node(id)),
            ("save", [id]) => self.save(node(id)),
            ("restore", [id]) => self.restore(node(id)),
            ("meet", [a, b]) => self.meet_again(node(a), node(b)),
            ("meet", []) => self.dial_wanted_peers(),
            ("members", [id, words @ ..]) => self.members(node(id), words),
            ("run", ["until", id, "proposes"]) => self.run_until_configuration(node(id)),
            ("shutdown", [id]) => self.turn(node(id), vec![Input::Shutdown]),
            ("open", [id]) => self.send_request(node(id), RequestOp::Write(Op::Open)),
            ("finish-upgrade", [id]) => self.send_request(node(id), RequestOp::FinishUpgrade),
            ("put" | "get" | "del" | "cas" | "expire" | "incr", [id, arguments @ ..]) => {
                self.request_from_text(node(id), verb, arguments)
            }
            ("txn", [id, clauses @ ..]) => self.transaction(node(id), clauses),
            ("watch", [id, prefix]) => {
                let (range, after) = (Range::of_prefix((*prefix).to_owned()), self.watched_upto);
                self.send_request(node(id), RequestOp::Watch { range, after });
            }
            ("fill", [id, key, size]) => self.fill(node(id), key, parsed(size)),
            ("redis", [id, words @ ..]) => self.send_program(node(id), words),
            ("again", [id]) => self.retry_write(node(id), 0),
            ("again", [id, "#2"]) => self.retry_write(node(id), 1),
            ("decide", [id]) => self.settle_last_write(node(id)),
            ("deliver", which) => {
                let messages = self.take_messages(&MessageFilter::parse(which));
                if messages.is_empty() {
                    self.say("nothing to deliver".into());
                }
                self.deliver(messages);
            }
            ("drop", which) => drop(self.take_messages(&MessageFilter::parse(which))),
            ("keep", which) => self.keep(&MessageFilter::parse(which)),
            ("hold", which) => {
                let messages = self.take_messages(&MessageFilter::parse(which));
                self.delayed.extend(messages);
            }
            ("release", []) => self.network.append(&mut self.delayed),
            ("repeat", which) => self.repeat(&MessageFilter::parse(which)),
            ("settle", []) => self.settle(),
            ("wait", [id]) if id.starts_with('n') => {
                self.wait_for_deadline(node(id));
            }
            ("wait", [span]) => self.advance_time(&self.ids(), duration(span), false),
            ("wait", [id, span]) => self.advance_time(&[node(id)], duration(span), false),
            ("run", [span]) => self.advance_time(&self.ids(), duration(span), true),
            ("sleep", [id, span]) => self.node(node(id)).slept += duration(span),
            ("campaign", [id]) => self.wait_for_campaign(node(id)),
            ("elect", [id]) => self.elect(node(id)),
            ("cut", [id]) => self.cut_off(node(id)),
            ("cut", [from, "->", to]) => self.cut_link(node(from), node(to)),
            ("heal", []) => self.cut.clear(),
            ("hold-sync", [id]) => self.node(node(id)).holds_sync = true,
            ("begin-sync", [id]) => {
                let node = self.node(node(id));
                (node.holds_sync, node.syncing) = (true, node.pending.len());
            }
            ("end-sync", [id]) => self.end_sync(node(id)),
            ("sync", [id]) => {
                self.node(node(id)).holds_sync = false;
                self.end_turn(node(id));
            }
            ("acceptor", [id, "down"]) => self.turn(node(id), vec![Input::AcceptorDown]),
            ("acceptor", [id, "up"]) => self.turn(node(id), vec![Input::AcceptorUp]),
            ("room", [id, bytes]) => {
                let bytes = parsed(bytes);
                self.turn(node(id), vec![Input::FreeSpace { bytes }]);
            }
            ("snapshot", [id]) => self.take_snapshot(node(id)),
            ("damage", [id]) => self.damage_snapshot(node(id)),
            ("corrupt", [id]) => self.turn(node(id), vec![Input::Corrupt]),
            ("status", []) => self.ids().into_iter().for_each(|id| self.say(self.status_line(id))),
            ("status", [id]) => self.say(self.status_line(node(id))),
            ("disk", [id]) => self.show_disk(node(id)),
            ("waiting", []) => self.show_waiting(),
            ("show", [what]) => self.set_shown(what, true),
            ("hide", [what]) => self.set_shown(what, false),
            _ => panic!("no such command: {command}"),
        }
    }

    /// Founds a cluster without output. With `led by`, it also elects the leader and opens the client's session.
    fn cluster(&mut self, count: u16, options: &[&str]) {
        let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
        for id in &ids {
            self.add(settings(*id, ids.clone(), options));
        }
        self.session.id = 1;
        if options.contains(&"apart") {
            return;
        }
        self.is_quiet = true;
        ids.iter().for_each(|id| self.start(*id));
        self.meet_all();
        self.settle();
        if let Some(machines) = options.iter().find_map(|option| option.strip_prefix("machines=")) {
            self.extend_lists(parsed(machines), options);
        }
        if let Some(at) = options.windows(2).position(|pair| pair == ["led", "by"]) {
            let leader = node(options[at + 2]);
            // Acceptors with leases wait for their length after every start, including the first.
            let lease = self.nodes[&leader].settings.read_lease;
            self.advance_time(&ids, lease, false);
            self.elect(leader);
            if self.version(leader) == 1 {
                self.send_request(leader, RequestOp::Write(Op::Open));
            }
            self.settle();
            self.advance_time(&[leader], Duration::from_millis(50), true);
        }
        self.is_quiet = false;
        self.command("status");
    }

    /// Restarts the founders with a list of all machines, and starts the others.
    fn extend_lists(&mut self, machines: u16, options: &[&str]) {
        let all: Vec<NodeId> = (1..=machines).map(NodeId).collect();
        for id in &all {
            if self.is_up(*id) {
                self.crash(*id);
                self.node(*id).settings.nodes.clone_from(&all);
            } else {
                self.add(settings(*id, all.clone(), options));
            }
            self.start_and_meet(*id);
            self.settle();
        }
    }

    fn another_node(&mut self, id: NodeId, words: &[&str]) {
        let (options, listed): (Vec<&str>, Vec<&str>) = words.iter().partition(|word| word.contains('='));
        self.add(settings(id, listed.into_iter().map(node).collect(), &options));
    }

    /// In a founded cluster, a node connects to all others when it starts. Before that, the script decides which nodes
    /// connect.
    fn start_and_meet(&mut self, id: NodeId) {
        self.start(id);
        if self.is_founded(id) {
            let peers = self.ids().into_iter().filter(|peer| *peer != id);
            peers.for_each(|peer| self.meet_again(id, peer));
        }
    }

    fn is_founded(&self, id: NodeId) -> bool {
        let node = &self.nodes[&id];
        node.machine
            .as_ref()
            .is_some_and(|machine| machine.status(node.now).founded)
    }

    /// Between founded nodes, the rosters that follow each HELLO are delivered immediately.
    pub(super) fn meet_again(&mut self, a: NodeId, b: NodeId) {
        self.meet(a, b);
        if self.is_founded(a) && self.is_founded(b) {
            let is_between = |message: &SentMessage| [(a, b), (b, a)].contains(&(message.from, message.to));
            let is_roster = |message: &mut SentMessage| message.kind == "ROSTER" && is_between(message);
            let rosters = self.network.extract_if(.., is_roster).collect();
            self.deliver(rosters);
        }
    }

    fn request_from_text(&mut self, id: NodeId, verb: &str, arguments: &[&str]) {
        // Scripts write the arguments of a put as `x=1`.
        let line = format!("{verb} {}", arguments.join(" ").replacen('=', " ", 1));
        let op = parse_line(&line).and_then(|command| command.into_request_op());
        self.send_request(id, op.unwrap_or_else(|error| panic!("{line}: {error}")));
    }

    fn transaction(&mut self, id: NodeId, clauses: &[&str]) {
        let line = clauses.join(" ").replace(',', ";");
        let txn = TxnLines::parse_line(line.as_bytes()).and_then(TxnLines::into_txn);
        let txn = txn.unwrap_or_else(|error| panic!("{line}: {error}"));
        self.send_request(id, RequestOp::Write(Op::Txn(Box::new(txn))));
    }

    /// Puts a value of `size` bytes.
    fn fill(&mut self, id: NodeId, key: &str, size: usize) {
        let op = Op::Put {
            key: key.as_bytes().to_vec().into(),
            value: vec![b'x'; size].into(),
            if_absent: false,
            want_previous: false,
        };
        self.send_request(id, RequestOp::Write(op));
    }

    /// The first attempt of the last write, or of one that is `earlier` by so many numbers.
    fn last_write(&self, earlier: u64) -> Request {
        let write = self
            .requests
            .iter()
            .find(|request| request.number == self.numbers - earlier && request.number > 0);
        write.expect("the client wrote before").clone()
    }

    fn retry_write(&mut self, id: NodeId, earlier: u64) {
        let request = self.last_write(earlier);
        self.deliver_request(id, request);
    }

    fn settle_last_write(&mut self, id: NodeId) {
        let mut request = self.last_write(0);
        match &mut request.op {
            RequestOp::WriteOnce { op, .. } => *op = Op::Settle,
            other => panic!("{} is no write of version 2", other.name()),
        }
        self.deliver_request(id, request);
    }

    /// Removes the selected messages from the network, in the order in which they were sent.
    fn take_messages(&mut self, filter: &MessageFilter) -> Vec<SentMessage> {
        let messages: Vec<SentMessage> = self.network.extract_if(.., |message| filter.matches(message)).collect();
        match filter.only {
            None => messages,
            Some(only) => {
                let (taken, others) =
                    (messages.into_iter().enumerate()).partition::<Vec<_>, _>(|(at, _)| *at + 1 == only);
                self.network.extend(others.into_iter().map(|(_, message)| message));
                taken.into_iter().map(|(_, message)| message).collect()
            }
        }
    }

    fn repeat(&mut self, filter: &MessageFilter) {
        let selected = self.network.iter().filter(|message| filter.matches(message));
        let copies: Vec<SentMessage> = selected.map(SentMessage::copy).collect();
        self.network.extend(copies);
    }

    fn keep(&mut self, filter: &MessageFilter) {
        let selected = self.network.iter_mut().filter(|message| filter.matches(message));
        selected.for_each(|message| message.is_received = true);
    }

    /// Waits until the node starts a pre-vote or, without pre-votes, a campaign.
    fn wait_for_campaign(&mut self, id: NodeId) {
        let mut waited = Duration::ZERO;
        while waited < ELECTION_MAX {
            waited += self.wait_for_deadline(id);
            if self.role(id) == Some("candidate") {
                return;
            }
        }
        panic!("{id} did not stand up");
    }

    fn elect(&mut self, id: NodeId) {
        let mut waited = Duration::ZERO;
        while waited < ELECTION_MAX {
            waited += self.wait_for_deadline(id);
            self.settle();
            if self.role(id) == Some("leader") {
                return;
            }
        }
        panic!("{id} was not elected");
    }

    fn role(&self, id: NodeId) -> Option<&'static str> {
        let node = &self.nodes[&id];
        node.machine.as_ref().map(|machine| machine.status(node.now).role)
    }

    /// Waits until the node's next deadline. Returns the waiting time.
    fn wait_for_deadline(&mut self, id: NodeId) -> Duration {
        let node = &self.nodes[&id];
        let due = node.machine.as_ref().and_then(|machine| machine.deadline());
        let span = due.expect("a node that runs waits for something").since(node.now);
        self.advance_time(&[id], span, false);
        span
    }

    fn cut_off(&mut self, id: NodeId) {
        for peer in self.ids() {
            self.cut_link(id, peer);
            self.cut_link(peer, id);
        }
    }

    fn cut_link(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
        self.network
            .retain(|message| message.is_received || (message.from, message.to) != (from, to));
    }

    fn show_disk(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let is_shown = |record: &&synod_proto::wire::Record| self.shown.founding || !words::is_of_founding(record);
        let records: Vec<String> = node
            .disk
            .records()
            .iter()
            .filter(is_shown)
            .map(|record| self.of_record(record))
            .collect();
        records
            .into_iter()
            .for_each(|record| self.say(format!("{id} holds {record}")));
    }

    fn show_waiting(&mut self) {
        let lines: Vec<String> = (self.network.iter())
            .filter(|message| self.is_shown(message.kind))
            .map(|message| {
                format!(
                    "{} -> {}  {}",
                    message.from,
                    message.to,
                    self.of_input(message.kind, &message.input)
                )
            })
            .collect();
        lines.into_iter().for_each(|line| self.say(line));
    }

    fn set_shown(&mut self, what: &str, is_shown: bool) {
        *match what {
            "all" => return self.is_quiet = !is_shown,
            "reports" => &mut self.shown.reports,
            "heartbeats" => &mut self.shown.heartbeats,
            "records" => &mut self.shown.records,
            "founding" => &mut self.shown.founding,
            _ => panic!("show what? {what}"),
        } = is_shown;
    }
}

/// Selects messages by sender, receiver and kind; an empty list selects all. `#2`: only the second match.
#[derive(Debug, Default)]
struct MessageFilter {
    only: Option<usize>,
    from: Vec<NodeId>,
    to: Vec<NodeId>,
    kinds: Vec<String>,
}

impl MessageFilter {
    fn parse(words: &[&str]) -> MessageFilter {
        let mut filter = MessageFilter::default();
        for word in words {
            match *word {
                "->" => filter.from = std::mem::take(&mut filter.to),
                only if only.starts_with('#') => filter.only = Some(parsed(&only[1..])),
                kind if kind.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_') => {
                    filter.kinds.push(kind.into());
                }
                id => filter.to.push(node(id)),
            }
        }
        filter
    }

    fn matches(&self, message: &SentMessage) -> bool {
        (self.from.is_empty() || self.from.contains(&message.from))
            && (self.to.is_empty() || self.to.contains(&message.to))
            && (self.kinds.is_empty() || self.kinds.iter().any(|kind| kind == message.kind))
    }
}

impl SentMessage {
    fn copy(&self) -> SentMessage {
        SentMessage {
            input: self.input.clone(),
            ..*self
        }
    }
}

fn settings(id: NodeId, listed: Vec<NodeId>, options: &[&str]) -> Settings {
    let mut settings = Settings::new(id, listed);
    settings.features &= !FEATURE_PROGRESS; // its timer would change what `wait n1` waits for
    settings.start.counter = 0;
    settings.version = 1;
    options.iter().for_each(|option| set_option(&mut settings, option));
    settings
}

fn set_option(settings: &mut Settings, option: &str) {
    let Some((name, value)) = option.split_once('=') else {
        return;
    };
    match name {
        "pre_vote" => settings.rules.pre_vote = value == "on",
        "confirmation" if value == "off" => settings.features &= !FEATURE_READ_CONFIRMATION,
        "alpha" => {
            (settings.alpha, settings.version) = (parsed(value), 3);
            settings.features |= FEATURE_PROGRESS;
            settings.advertise = format!("{}:7001", settings.node);
            (settings.progress_every, settings.promote_after) = (Duration::from_millis(100), Duration::from_secs(1));
            settings.addresses = settings
                .nodes
                .iter()
                .map(|node| (*node, format!("{node}:7001")))
                .collect();
        }
        "machines" => {}
        "lists" => {
            settings.nodes = (1..=parsed(value)).map(NodeId).collect();
        }
        "backoff" => settings.rules.backoff = value == "on",
        "cache_bytes" => settings.cache_bytes = parsed(value),
        "lease_from_sending" => settings.rules.lease_from_sending = value == "on",
        "effects_need_their_base" => settings.rules.effects_need_their_base = value == "on",
        "read_lease" => settings.read_lease = duration(value),
        "version" => settings.version = parsed(value),
        "name" => settings.cluster_name = value.into(),
        _ => panic!("no such option: {option}"),
    }
}

pub(super) fn node(word: &str) -> NodeId {
    let number = word.strip_prefix('n').unwrap_or_else(|| panic!("{word} is no node"));
    NodeId(parsed(number))
}

fn parsed<T: FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("{word} is no number"))
}

fn duration(word: &str) -> Duration {
    parse_duration(word).unwrap_or_else(|error| panic!("{word}: {error}"))
}
