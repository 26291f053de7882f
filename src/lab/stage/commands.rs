//! The commands of a script, separated by line ends or `;`.
//!
//! ```text
//! cluster 3 [apart] [led by n1] [RULE=off] [cache_bytes=0] [read_lease=500ms] [version=8]
//!                              creates a founded cluster without a leader; apart: without starting its nodes;
//!                              RULE: a field of `Rules` that its nodes break, such as pre_vote or majority;
//!                              version: the highest version of the protocol that its nodes know, by default the newest.
//!                              Below 6 they serve as old releases did, to write a log for nodes that start later
//! cluster 3 plain [led by n1]  without housekeeping, so that the first write is in slot 1: version 2 is in force from
//!                              the start, and a new leader sends no barrier, and no heartbeat before its timer fires
//! cluster 3 [quota=100000] [default_quota=100000] [count_downtime=off] [window_slots=2] [reports=on]
//!                              settings of the nodes; reports: they send PROGRESS, which has their quotas
//! cluster 3 entry_bytes=96     a longer batch becomes a chain, whose parts have a third of this size
//! cluster 3 alpha=2 [machines=5]    members can change: this α, PROGRESS every 100 ms, promotion after a second;
//!                              machines: spare nodes run too, and every --cluster lists all
//! node n4 lists n1 n2 n4       adds or replaces a node, with this --cluster
//! start n1 [read_lease=0ms] [version=8] [lists=5], crash n1, shutdown n1    lists: --cluster has the ids 1 to 5
//! start n1 [advertise=a:1] [join=on] [n2=b:1]    join: without --cluster; n2: the address that it is given for n2
//! foreign n1                   replaces the data directory by another cluster's backup, which has the keys k0 and k1
//! reach n1 a:1                 the dials of its peers have reached n1 at this address
//! erase n1, save n1, restore n1    deletes, copies, or restores the copy of the data directory
//! meet n1 n2                   the two nodes dial each other
//! meet                         all nodes dial the peers that they want to reach
//! put n1 x=1, get n2 x [--stale], del n1 x, cas n1 x --old 1 2, list n1, lease n1 list, nodes n1
//!                              the client sends a request to a node
//! txn n1 if x absent, put x 1, else, incr n    the client sends a transaction; commas separate its clauses
//! redis n1 RPUSH q a, LPOP q   the client sends a program; `WATCH key revision` first makes it one transaction
//! watch n2 x                   the client watches the keys with prefix x, after the last revision that it was told
//! forbid n2                    a new users file ends the client's right to the keys that it watches at n2
//! lock n1 alice 3s             a process of this name asks for the lock `job`, with this TTL
//! wake alice                   it reads the answer; shows who believes that they hold the lock
//! fill n1 x 700000             puts a value of 700000 bytes
//! again n2 [#2]                the client retries its last write (#2: the one before), with the same sequence number
//! decide n2                    the client asks whether its last write ran, and prevents it if not
//! keep-time-limit              the client's writes keep their first time limit, 5 s of log time, after it has passed
//! many-clients                 each write comes from a new client, whose time limit follows from the node's log time
//! finish-upgrade n1            an operator asks for the change to the node's highest version of the protocol
//! members n1 [add n4 n5=a:1] [replica n6] [remove n1], members n1 [cancel | leader n2 | prefer n2]
//!                              an operator who has seen the node's newest configuration sends a request
//! deliver [[n1 ->] n2] [KIND]  delivers messages; each receiver processes its messages in one turn
//! drop, repeat [[n1 ->] n2] [KIND] [#2]    loses or duplicates messages (#2: only the second match)
//! keep [[n1 ->] n2] [KIND]     messages are received but not processed, so a crash of the sender does not lose them
//! hold, release [[n1 ->] n2] [KIND]    delays messages, so that no command delivers them; ends the delay
//! hold all [[n1 ->] n2] [KIND]    also delays later messages, until the next `release`
//! settle                       delivers messages until the network is empty
//! wait [n1] 600ms              time passes at all nodes or one node, without deliveries
//! wait n1                      time passes until the node's next deadline
//! timeout [n1]                 time passes at all nodes or one node, until one sends or reports something
//! sleep n1 600ms               the machine is suspended: only its boot-time clock and its wall clock advance
//! clock n1 [-]1h               the wall clock is wrong by so much
//! run 2s                       time passes at all nodes, and messages are delivered immediately
//! run until n1 proposes        the same until n1 has proposed a configuration; its ACCEPTs wait in the network
//! campaign n1                  time passes at n1 until it starts an election
//! elect n1                     the same until it is the leader, with all messages delivered
//! cut n1 [-> n2], heal [n1]    messages are lost, including those in the network; ends this
//! hold-sync n1, sync n1        the disk stops syncing; syncs everything, and again in each turn
//! begin-sync n1, end-sync n1   the same, but one sync covers only the records that were waiting when it began
//! finish-sync n1               syncs the waiting records, and keeps holding later ones
//! acceptor n1 down|up          the acceptor fails; restarts
//! room n1 1000000              sets the free space of the disk in bytes
//! memory n1 1000000 900000     the node measures the limit of its memory, and how much is in use
//! snapshot n1                  takes a snapshot, and removes the entries that it replaces from the log
//! damage n1                    flips a bit in the newest snapshot
//! corrupt n1                   changes the applied state without a log entry
//! never stale-read             from now on, the run has failed as soon as this happens; `never/mod.rs` has the names
//! status [n1], disk n1, waiting, show|hide heartbeats|records|founding|reports|all
//! show answers, hide answers   shows only answers, with their details, refused connections, shortages of memory,
//!                              halts and `status`; ends this
//! status n1 FACT…              shows version, floor, upgrade, hello, keys, time, batches, quota, writable or addresses
//! ```

use super::arguments::{duration, first_nodes, node, nodes, number, set_options, settings};
use super::journal::OUTSIDE;
use super::network::{MessageFilter, SentMessage};
use super::records::Tone;
use super::{Stage, StageResult, words};
use std::time::Duration;
use synod_engine::kv::Range;
use synod_engine::machine::{Input, Memory};
use synod_paxos::NodeId;
use synod_proto::wire::{Record, RequestOp};

impl Stage {
    /// Executes one line. Returns its output.
    ///
    /// # Errors
    /// A command is unknown or impossible now, or the script exceeds a bound. The stage is of no further use then.
    pub fn play(&mut self, line: &str) -> Result<Vec<String>, String> {
        for command in line.split(';') {
            let words: Vec<&str> = command.split_whitespace().collect();
            let (verb, words) = words.split_first().ok_or("a command is missing")?;
            if self.nodes.is_empty() != (*verb == "cluster") {
                return Err("a script has one `cluster` command, at its beginning".into());
            }

            let result = self.command(verb, words);
            self.journal_losses(verb);
            if let Some(failure) = &self.failure {
                return Err(failure.clone());
            }
            result?;
        }

        self.report_failure();
        self.journal_step();
        Ok(self.take_lines())
    }

    fn command(&mut self, verb: &str, words: &[&str]) -> StageResult {
        match (verb, words) {
            ("cluster", [count, options @ ..]) => self.cluster(first_nodes(count)?, options)?,
            ("node", [id, "lists", listed @ ..]) => self.another_node(node(id)?, listed)?,
            ("start", [id, options @ ..]) => {
                let id = self.stopped(id)?;
                set_options(&mut self.node(id).settings, options)?;
                self.journal_start(id);
                self.start_and_meet(id)?;
            }
            ("crash", [id]) => {
                let id = self.known(id)?;
                self.journal_crash(id);
                self.crash(id);
            }
            ("erase", [id]) => {
                let id = self.stopped(id)?;
                self.journal_event(id, "loses its disk", Tone::Bad);
                self.erase(id);
            }
            ("foreign", [id]) => self.restore_foreign_backup(self.stopped(id)?),
            ("save", [id]) => self.save(self.known(id)?),
            ("restore", [id]) => self.restore(self.known(id)?)?,
            ("meet", [a, b]) if a != b => self.meet_again(self.known(a)?, self.known(b)?),
            ("meet", []) => self.dial_wanted_peers(),
            ("members", [id, words @ ..]) => self.members(self.running(id)?, words)?,
            ("run", ["until", id, "proposes"]) => self.run_until_configuration(self.running(id)?)?,
            ("shutdown", [id]) => self.turn(self.running(id)?, vec![Input::Shutdown]),
            ("finish-upgrade", [id]) => self.send_request(self.running(id)?, RequestOp::FinishUpgrade),
            ("put" | "get" | "del" | "cas" | "expire" | "incr" | "list" | "lease", [id, arguments @ ..]) => {
                self.request_from_text(self.running(id)?, verb, arguments)?;
            }
            ("txn", [id, clauses @ ..]) => self.transaction(self.running(id)?, clauses)?,
            ("watch", [id, prefix]) => {
                let range = Range::of_prefix((*prefix).to_owned());
                let after = self.watched_upto;
                self.send_request(self.running(id)?, RequestOp::Watch { range, after });
            }
            ("forbid", [id]) => self.forbid_watches(self.running(id)?),
            ("lock", [id, name, ttl]) => self.ask_for_lock(self.running(id)?, name, duration(ttl)?)?,
            ("wake", [name]) => self.wake(name)?,
            ("fill", [id, key, size]) => self.fill(self.running(id)?, key, number(size, 0..=1 << 20)?),
            ("redis", [id, words @ ..]) => self.send_program(self.running(id)?, words)?,
            ("again", [id]) => self.retry_write(self.running(id)?, 0)?,
            ("again", [id, "#2"]) => self.retry_write(self.running(id)?, 1)?,
            ("keep-time-limit", []) => self.keeps_time_limit = true,
            ("many-clients", []) => self.has_many_clients = true,
            ("nodes", [id]) => self.send_request(self.running(id)?, RequestOp::Nodes),
            ("reach", [id, address]) => self.reach(self.running(id)?, address),
            ("decide", [id]) => self.settle_last_write(self.running(id)?)?,
            ("deliver", which) => {
                let messages = MessageFilter::parse(which)?.take(&mut self.network);
                if messages.is_empty() {
                    self.say("nothing to deliver".into());
                }
                self.deliver(messages);
            }
            ("drop", which) => drop(MessageFilter::parse(which)?.take(&mut self.network)),
            ("keep", which) => self.keep(&MessageFilter::parse(which)?),
            ("hold", ["all", which @ ..]) => {
                self.charge(self.holds.len() as u64);
                self.holds.push(MessageFilter::parse(which)?);
                self.command("hold", which)?;
            }
            ("hold", which) => {
                let messages = MessageFilter::parse(which)?.take(&mut self.network);
                self.journal_delays(&messages);
                self.delayed.extend(messages);
            }
            ("release", which) => {
                self.holds.clear();
                self.network.extend(MessageFilter::parse(which)?.take(&mut self.delayed));
            }
            ("repeat", which) => self.repeat(&MessageFilter::parse(which)?),
            ("settle", []) => self.deliver_until_quiet(),
            ("wait", [id]) if id.starts_with('n') => self.wait_for_deadline(&[self.running(id)?])?,
            ("wait", [span]) => {
                self.journal_wait(OUTSIDE, span);
                self.advance_time(&self.ids(), duration(span)?, false);
            }
            ("wait", [id, span]) => {
                let id = self.known(id)?;
                self.journal_wait(id, span);
                self.advance_time(&[id], duration(span)?, false);
            }
            ("timeout", []) => self.fire_timeout(&self.ids())?,
            ("timeout", [id]) => self.fire_timeout(&[self.running(id)?])?,
            ("run", [span]) => {
                self.journal_wait(OUTSIDE, span);
                self.advance_time(&self.ids(), duration(span)?, true);
            }
            ("sleep", [id, span]) => self.node(self.known(id)?).slept += duration(span)?,
            ("clock", [id, error]) => {
                let (sign, span) = error.strip_prefix('-').map_or((1, *error), |span| (-1, span));
                self.node(self.known(id)?).clock_error_ms = sign * duration(span)?.as_millis() as i64;
            }
            ("campaign", [id]) => self.wait_for_role(self.running(id)?, "candidate", false)?,
            ("elect", [id]) => self.elect(self.running(id)?)?,
            ("cut", [id]) => {
                let id = self.known(id)?;
                self.journal_event(id, "is cut off", Tone::Bad);
                self.cut_off(id);
            }
            ("cut", [from, "->", to]) => self.cut_link(self.known(from)?, self.known(to)?),
            ("heal", []) => self.cut_links.clear(),
            ("heal", [id]) => {
                let id = self.known(id)?;
                self.journal_event(id, "is reachable again", Tone::Plain);
                self.reconnect(id);
            }
            ("hold-sync", [id]) => self.node(self.known(id)?).holds_sync = true,
            ("begin-sync", [id]) => {
                let node = self.node(self.running(id)?);
                node.holds_sync = true;
                node.syncing = node.pending.len();
            }
            ("end-sync", [id]) => self.end_sync(self.running(id)?),
            ("finish-sync", [id]) => {
                let id = self.running(id)?;
                self.sync(id);
                self.end_turn(id);
            }
            ("sync", [id]) => {
                let id = self.known(id)?;
                self.node(id).holds_sync = false;
                self.end_turn(id);
            }
            ("acceptor", [id, "down"]) => self.turn(self.running(id)?, vec![Input::AcceptorDown]),
            ("acceptor", [id, "up"]) => self.turn(self.running(id)?, vec![Input::AcceptorUp]),
            ("room", [id, bytes]) => {
                let bytes = number(bytes, 0..=1 << 62)?;
                self.turn(self.running(id)?, vec![Input::FreeSpace { bytes }]);
            }
            ("memory", [id, limit, used]) => {
                let memory = Memory { limit: number(limit, 1..=1 << 40)?, used: number(used, 0..=1 << 40)? };
                self.turn(self.running(id)?, vec![Input::Memory(memory)]);
            }
            ("snapshot", [id]) => self.take_snapshot(self.running(id)?)?,
            ("damage", [id]) => self.damage_snapshot(self.known(id)?)?,
            ("corrupt", [id]) => self.turn(self.running(id)?, vec![Input::Corrupt]),
            ("never", [failure]) => self.never(failure)?,
            ("status", []) => self.show_status(),
            ("status", [id]) => self.report(self.status_line(self.known(id)?)),
            ("status", [id, facts @ ..]) => self.show_facts(self.running(id)?, facts)?,
            ("disk", [id]) => self.show_disk(self.known(id)?),
            ("waiting", []) => self.show_waiting(),
            ("show", [what]) => self.set_shown(what, true)?,
            ("hide", [what]) => self.set_shown(what, false)?,
            _ => return Err(format!("there is no command {:?}", [&[verb], words].concat().join(" "))),
        }
        Ok(())
    }

    /// Founds a cluster without output. With `led by`, it also elects the leader.
    fn cluster(&mut self, ids: Vec<NodeId>, words: &[&str]) -> StageResult {
        let (mut options, mut words): (Vec<&str>, Vec<&str>) = words.iter().partition(|word| word.contains('='));
        self.is_plain = words.extract_if(.., |word| *word == "plain").count() > 0;
        if self.is_plain {
            options.insert(0, "version=2");
        }

        for id in &ids {
            self.add(settings(*id, ids.clone(), &options)?);
        }
        if self.is_plain && (words == ["apart"] || self.nodes.values().any(|node| node.settings.version != 2)) {
            return Err("a plain cluster is already initialized, and has version 2 of the protocol".into());
        }

        let entry_bytes = options.iter().find_map(|option| option.strip_prefix("entry_bytes="));
        self.entry_bytes =
            entry_bytes.map(|bytes| number(bytes, 96..=1 << 20)).transpose()?.map(|bytes| bytes as usize);
        self.session.id = 1;

        let leader = match words[..] {
            [] => None,
            ["apart"] => return Ok(()),
            ["led", "by", leader] => Some(self.known(leader)?),
            _ => return Err(format!("there is no option {:?}", words.join(" "))),
        };

        // The founding appears neither in the output nor in the journal.
        self.is_quiet = true;
        let journal = self.journal.take();
        for id in &ids {
            self.start(*id)?;
        }
        self.meet_all();
        self.deliver_until_quiet();
        if let Some(machines) = options.iter().find_map(|option| option.strip_prefix("machines=")) {
            self.extend_lists(first_nodes(machines)?, &options)?;
        }

        if let Some(leader) = leader {
            // With read leases, an acceptor helps no node to lead until one lease length after its start. That holds
            // for its first start too.
            let lease = self.nodes[&leader].settings.read_lease;
            self.advance_time(&ids, lease, false);
            self.wait_for_role(leader, "leader", true)?;
            self.deliver_until_quiet();
            self.advance_time(&[leader], Duration::from_millis(50), true);
        }

        self.is_quiet = false;
        self.resume_journal(journal);
        self.show_status();
        Ok(())
    }

    /// Restarts the founders with a list of all machines, and starts the others.
    fn extend_lists(&mut self, all: Vec<NodeId>, options: &[&str]) -> StageResult {
        for id in &all {
            if self.is_up(*id) {
                self.crash(*id);
                self.node(*id).settings.nodes.clone_from(&all);
            } else {
                self.add(settings(*id, all.clone(), options)?);
            }
            self.start_and_meet(*id)?;
            self.deliver_until_quiet();
        }
        Ok(())
    }

    fn another_node(&mut self, id: NodeId, words: &[&str]) -> StageResult {
        let (options, listed): (Vec<&str>, Vec<&str>) = words.iter().partition(|word| word.contains('='));
        let listed = nodes(&listed)?;
        if !listed.contains(&id) {
            return Err(format!("{id} must list itself"));
        }
        self.add(settings(id, listed, &options)?);
        Ok(())
    }

    /// In a founded cluster, a node connects to all others when it starts. Before that, the script decides which nodes
    /// connect.
    fn start_and_meet(&mut self, id: NodeId) -> StageResult {
        self.start(id)?;
        if self.is_founded(id) {
            let peers = self.ids().into_iter().filter(|peer| *peer != id);
            for peer in peers {
                self.meet_again(id, peer);
            }
        }
        Ok(())
    }

    fn is_founded(&self, id: NodeId) -> bool {
        let node = &self.nodes[&id];
        node.machine.as_ref().is_some_and(|machine| machine.status(node.now).founded)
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

    fn show_status(&mut self) {
        for id in self.ids() {
            self.report(self.status_line(id));
        }
    }

    fn show_disk(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let is_shown = |record: &&Record| self.shown.founding || !words::is_of_founding(record);
        let records: Vec<String> =
            node.disk.records().iter().filter(is_shown).map(|record| self.of_record(record)).collect();
        for record in records {
            self.say(format!("{id} holds {record}"));
        }
    }

    fn show_waiting(&mut self) {
        let lines: Vec<String> = (self.network.iter())
            .filter(|message| self.is_shown(message.kind))
            .map(|message| {
                format!("{} -> {}  {}", message.from, message.to, self.of_input(message.kind, &message.input))
            })
            .collect();
        for line in lines {
            self.say(line);
        }
    }

    fn set_shown(&mut self, what: &str, is_shown: bool) -> StageResult {
        match what {
            "all" => self.is_quiet = !is_shown,
            "answers" => self.shown.answers = is_shown,
            "reports" => self.shown.reports = is_shown,
            "heartbeats" => self.shown.heartbeats = is_shown,
            "records" => self.shown.records = is_shown,
            "founding" => self.shown.founding = is_shown,
            _ => return Err(format!("there is no output {what:?} to show or hide")),
        }
        Ok(())
    }
}
