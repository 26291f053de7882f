//! The applications in `tests/redis/clients/jobs`: a producer and a worker of a job library, and what became of each job.
//!
//! A producer reads job numbers, one on each line, and ends with its input. The processes print these lines:
//!
//! | line | from | meaning |
//! |---|---|---|
//! | `sent N`, `failed N ERROR` | the producer | the library has acknowledged job N, or has returned an error |
//! | `ran N` | the worker | job N has run |
//! | `kept N` | the producer, at its end | the store still has N, so it is not lost even if it has not run |

use super::background::Background;
use super::failover::documented;
use super::group::Group;
use super::{directory, now};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/clients/jobs");
/// The least time between two jobs.
const PACE: Duration = Duration::from_millis(20);
/// An application has moved on after this number of new jobs.
const PROGRESS: u64 = 2;
/// Time limit for that. On a busy machine, the interpreters take long to start.
pub const PROGRESS_MAX: Duration = Duration::from_secs(120);
/// A worker that has run no job for this time has none left.
const SILENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    Celery,
    Sidekiq,
    /// Sidekiq, with every second job scheduled for a moment later.
    ScheduledSidekiq,
    BullMq,
    Rq,
    /// Plain writes of redis-py, without a worker.
    Writes,
}

/// How an application finds the store.
#[derive(Clone, Copy)]
pub enum Access {
    /// With the library's default settings.
    Address(SocketAddr),
    /// With the settings of the manual.
    Sentinels([SocketAddr; 3]),
}

impl Library {
    /// The command lines of the producer and the worker. The variable with a program's name in capitals can replace it.
    fn commands(self) -> (&'static str, Option<&'static str>) {
        match self {
            Library::Celery => {
                ("python celery_jobs.py", Some("python -m celery --quiet --app celery_jobs worker --concurrency 2"))
            }
            Library::Sidekiq | Library::ScheduledSidekiq => {
                ("ruby sidekiq_jobs.rb", Some("sidekiq --require ./sidekiq_jobs.rb --concurrency 5"))
            }
            Library::BullMq => ("node bullmq_jobs.mjs", Some("node bullmq_jobs.mjs work")),
            Library::Rq => ("python rq_jobs.py", Some("python -m rq.cli worker --quiet")),
            Library::Writes => ("python writes.py", None),
        }
    }

    /// The producer waits while it is this many jobs ahead of the worker, so that a slow machine builds up no backlog.
    fn ahead_max(self) -> usize {
        // RQ runs one job at a time, in a new process.
        if self == Library::Rq { 2 } else { 10 }
    }

    /// The first comment of its Sentinel settings in the manual, and the file from which the programs load them.
    fn settings(self) -> (&'static str, &'static str) {
        match self {
            Library::Celery => ("Celery: celeryconfig.py", "settings.py"),
            Library::Sidekiq | Library::ScheduledSidekiq => ("Sidekiq: config/initializers/sidekiq.rb", "settings.rb"),
            Library::BullMq => ("BullMQ: the connection of each Queue and Worker", "settings.mjs"),
            Library::Rq => ("RQ: settings.py", "settings.py"),
            Library::Writes => ("redis-py through Sentinel", "settings.py"),
        }
    }

    /// The environment of its programs. Writes their settings into `directory`, if they need any.
    fn configure(self, access: Access, directory: &Path) -> Vec<(String, String)> {
        match access {
            Access::Address(address) => {
                let block = documented("the application's environment").replace("127.0.0.1:7201", &address.to_string());
                let variables = block.lines().filter_map(|line| line.split(' ').nth(1)?.split_once('='));
                variables.map(|(name, value)| (name.into(), value.into())).collect()
            }
            Access::Sentinels(addresses) => {
                let (comment, file) = self.settings();
                // The manual names db1, db2 and db3 once each, and in this order.
                let ports = addresses.iter().map(|address| address.port().to_string()).chain([String::new()]);
                let text: String =
                    documented(comment).split("7301").zip(ports).map(|(text, port)| text.to_owned() + &port).collect();
                let text = ["db1", "db2", "db3"].iter().fold(text, |text, host| text.replace(host, "127.0.0.1"));
                std::fs::write(directory.join(file), text).expect("the file can be written");
                let mut variables = vec![
                    ("SETTINGS".into(), directory.join(file).display().to_string()),
                    ("PYTHONPATH".into(), directory.display().to_string()),
                ];
                variables.extend((self == Library::Rq).then(|| ("RQ_CONFIG".into(), "settings".into())));
                variables
            }
        }
    }
}

/// What the processes have printed so far.
#[derive(Default)]
struct Ledger {
    /// The producer gets no number above this one.
    limit: u64,
    /// The last number that the producer was given, and the last that it has answered.
    given: u64,
    answered: u64,
    sent: BTreeSet<u64>,
    errors: Vec<String>,
    /// How often each job has run.
    runs: BTreeMap<u64, u32>,
    kept: BTreeSet<u64>,
    /// The highest number that was completed, and the time of each completion. A write is complete when it is sent.
    completed: u64,
    completions: Vec<Instant>,
    log: Vec<String>,
}

impl Ledger {
    fn note(&mut self, library: Library, line: String) {
        let mut words = line.split(' ');
        let (Some(word), Some(Ok(number))) = (words.next(), words.next().map(str::parse::<u64>)) else {
            return self.log.push(line);
        };
        if word == if library == Library::Writes { "sent" } else { "ran" } {
            self.completed = self.completed.max(number);
            self.completions.push(now());
        }
        match word {
            "sent" => {
                self.answered = number;
                self.sent.insert(number);
            }
            "failed" => {
                self.answered = number;
                self.errors.push(line);
            }
            "ran" => *self.runs.entry(number).or_default() += 1,
            "kept" => _ = self.kept.insert(number),
            _ => self.log.push(line),
        }
    }

    /// The number of the next job, if the producer should send one now.
    fn next(&mut self, library: Library) -> Option<u64> {
        let ahead = self.sent.range(self.completed + 1..).count();
        (self.given < self.limit && self.answered == self.given && ahead < library.ahead_max()).then(|| {
            self.given += 1;
            self.given
        })
    }
}

/// What became of the jobs that a library has acknowledged.
#[derive(Debug, Default)]
pub struct Outcome {
    pub acknowledged: usize,
    pub lost: Vec<u64>,
    /// They have not run, but are still in the store.
    pub delayed: Vec<u64>,
    pub repeated: Vec<u64>,
    pub producer_errors: Vec<String>,
    pub worker_exits: u32,
}

/// A producer that sends numbered jobs, and a worker. Dropping it ends both.
pub struct Application {
    pub library: Library,
    worker_exits: u32,
    ledger: Arc<Mutex<Ledger>>,
    variables: Vec<(String, String)>,
    /// The producer, the thread that reads its output, and the one that gives it numbers.
    producer: Option<(Group, JoinHandle<()>, Background)>,
    worker: Option<Group>,
    /// A worker on another database, and the number of that.
    second_worker: Option<(Group, u8)>,
    _settings: tempfile::TempDir,
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Application {
    /// It pauses after its first jobs, which leaves the processor to the applications that are still starting.
    pub fn start(library: Library, access: Access) -> Application {
        let _settings = directory();
        let mut variables = library.configure(access, _settings.path());
        variables.extend((library == Library::ScheduledSidekiq).then(|| ("SCHEDULED".into(), "1".into())));
        let ledger = Arc::new(Mutex::new(Ledger { limit: PROGRESS, ..Ledger::default() }));
        let mut application = Application {
            library,
            worker_exits: 0,
            ledger,
            variables,
            producer: None,
            worker: None,
            second_worker: None,
            _settings,
        };
        let (mut producer, reader) = application.spawn(library.commands().0);
        let mut input = producer.0.stdin.take().expect("it is piped");
        let ledger = application.ledger.clone();
        let feeder = Background::start(move || {
            thread::sleep(PACE);
            let next = lock(&ledger).next(library);
            next.is_some_and(|number| input.write_all(format!("{number}\n").as_bytes()).is_ok())
        });
        application.producer = Some((producer, reader, feeder));
        application.start_worker();
        application
    }

    fn start_worker(&mut self) {
        self.worker = self.library.commands().1.map(|line| self.spawn(line).0);
    }

    /// Starts another worker, which takes its jobs from the database `db`.
    pub fn start_second_worker(&mut self, db: u8) {
        let line = self.library.commands().1.expect("the library has a worker");
        self.second_worker = Some((self.spawn_in(line, &format!("/{db}")).0, db));
    }

    pub fn set_worker_frozen(&self, is_frozen: bool) {
        let worker = self.worker.as_ref().expect("the library has a worker");
        let signal = if is_frozen { Signal::STOP } else { Signal::CONT };
        kill_process_group(Pid::from_child(&worker.0), signal).expect("it is a child");
    }

    fn spawn(&self, line: &str) -> (Group, JoinHandle<()>) {
        self.spawn_in(line, "")
    }

    /// `path` is appended to the URLs of the store.
    fn spawn_in(&self, line: &str, path: &str) -> (Group, JoinHandle<()>) {
        let (program, arguments) = line.split_once(' ').expect("a program and its arguments");
        let mut command = Command::new(std::env::var_os(program.to_uppercase()).unwrap_or_else(|| program.into()));
        command.args(arguments.split(' ')).current_dir(PROGRAMS).env("PYTHONDONTWRITEBYTECODE", "1");
        command.envs(self.variables.iter().cloned()).stdin(Stdio::piped());
        let urls = self.variables.iter().filter(|(name, _)| name.ends_with("_URL"));
        command.envs(urls.map(|(name, url)| (name, format!("{url}{path}"))));
        let (output, sink) = std::io::pipe().expect("a pipe");
        let process = Group::spawn(command.stderr(sink.try_clone().expect("a descriptor")).stdout(sink));
        let library = self.library;
        let ledger = self.ledger.clone();
        let lines = BufReader::new(output).lines().map_while(Result::ok);
        let reader = thread::spawn(move || {
            for line in lines {
                lock(&ledger).note(library, line);
            }
        });
        (process, reader)
    }

    /// Starts the worker again if it has exited, as systemd would.
    pub fn supervise(&mut self) {
        if self.worker.as_mut().is_some_and(Group::has_ended) {
            self.worker_exits += 1;
            self.start_worker();
        }
    }

    /// Stops the worker cleanly, and starts a new one.
    pub fn deploy(&mut self) {
        let worker = self.worker.as_mut().expect("the library has a worker");
        kill_process(Pid::from_child(&worker.0), Signal::TERM).expect("it is a child");
        super::wait_for("the worker ends", || worker.has_ended());
        self.start_worker();
    }

    pub fn has_started(&self) -> bool {
        self.has_reached(PROGRESS)
    }

    pub fn set_paused(&self, is_paused: bool) {
        lock(&self.ledger).limit = if is_paused { 0 } else { u64::MAX };
    }

    /// Lets the producer go on even if all the jobs that it waits for are lost.
    pub fn stop_waiting(&self) {
        let mut ledger = lock(&self.ledger);
        ledger.completed = ledger.given;
    }

    /// A job that the producer has yet to send. Once it is complete, both the producer and the worker have moved on.
    pub fn future_job(&self) -> u64 {
        lock(&self.ledger).given + PROGRESS
    }

    pub fn has_reached(&self, job: u64) -> bool {
        lock(&self.ledger).completed >= job
    }

    /// The highest job that has run.
    pub fn highest_run(&self) -> u64 {
        lock(&self.ledger).runs.keys().next_back().copied().unwrap_or(0)
    }

    /// The number of acknowledged jobs that have not run.
    pub fn missing(&self) -> u64 {
        let ledger = lock(&self.ledger);
        ledger.sent.iter().filter(|number| !ledger.runs.contains_key(number)).count() as u64
    }

    /// The longest time without a completed job, between `from` and now.
    pub fn longest_gap(&self, from: Instant) -> Duration {
        let ledger = lock(&self.ledger);
        let since = ledger.completions.iter().copied().filter(|at| *at > from);
        let times = Vec::from_iter([from].into_iter().chain(since).chain([now()]));
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Whether the producer has answered every number, and every acknowledged job has run.
    pub fn is_drained(&self) -> bool {
        let ledger = lock(&self.ledger);
        let has_run = |number| self.library == Library::Writes || ledger.runs.contains_key(number);
        ledger.answered == ledger.given && ledger.sent.iter().all(has_run)
    }

    /// Whether the worker is done after the producer was paused. If jobs are lost, only its silence shows that.
    pub fn is_done(&self) -> bool {
        self.is_drained() || lock(&self.ledger).completions.last().is_some_and(|last| now() - *last > SILENCE)
    }

    /// Ends the producer, and compares what it has sent with what has run.
    pub fn finish(&mut self) -> Outcome {
        let (mut producer, reader, feeder) = self.producer.take().expect("it finishes once");
        feeder.finish();
        super::wait_for("the producer ends", || producer.has_ended());
        assert!(producer.0.wait().expect("it is a child").success(), "the producer of {:?} fails", self.library);
        reader.join().expect("its output can be read");
        self.supervise();
        if let Some((_, db)) = &self.second_worker {
            // A producer without input only lists what that database still has.
            let (mut producer, reader) = self.spawn_in(self.library.commands().0, &format!("/{db}"));
            drop(producer.0.stdin.take());
            reader.join().expect("its output can be read");
        }

        let ledger = lock(&self.ledger);
        let missing = ledger.sent.iter().filter(|number| !ledger.runs.contains_key(number));
        let (kept, lost): (Vec<u64>, _) = missing.partition(|number| ledger.kept.contains(number));
        Outcome {
            acknowledged: ledger.sent.len(),
            lost,
            delayed: if self.library == Library::Writes { Vec::new() } else { kept },
            repeated: ledger.runs.iter().filter(|(_, runs)| **runs > 1).map(|(number, _)| *number).collect(),
            producer_errors: ledger.errors.clone(),
            worker_exits: self.worker_exits,
        }
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if thread::panicking() {
            let ledger = lock(&self.ledger);
            let library = self.library;
            let given = ledger.given;
            let completed = ledger.completed;
            let said = [&ledger.errors[..], &ledger.log].concat().join("\n");
            eprintln!("{library:?} has completed job {completed} of {given}, and said:\n{said}");
        }
    }
}
