//! Three processes that end with their test, and connections to them.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::Duration;

pub const ALL: [u16; 3] = [1, 2, 3];
const PATIENCE: Duration = Duration::from_secs(40);

pub struct Cluster {
    pub folder: PathBuf,
    pub first_port: u16,
    /// Further flags, and variables, for each node that starts from now on.
    pub flags: Vec<&'static str>,
    pub variables: Vec<(&'static str, PathBuf)>,
    processes: [Option<Child>; 3],
    /// Keeps other tests off the ports, also while a node is down.
    _reservation: UdpSocket,
}

impl Cluster {
    /// Reserves ports below those that Linux gives to outgoing connections, and starts nothing.
    pub fn prepare() -> Cluster {
        let reserve = |first: u16| {
            let reservation = UdpSocket::bind(("127.0.0.1", first)).ok()?;
            let is_free = (first..first + 3).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
            is_free.then_some((first, reservation))
        };
        let (first_port, _reservation) = (32_200..32_700).step_by(3).find_map(reserve).expect("three ports are free");

        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("small-node-{first_port}"));
        let _ = fs::remove_dir_all(&folder); // a killed test may have left it
        fs::create_dir_all(&folder).unwrap();
        let processes = Default::default();
        Cluster { folder, first_port, flags: Vec::new(), variables: Vec::new(), processes, _reservation }
    }

    /// Returns once every node has stored its peers, so that any two can go on alone.
    pub fn started() -> Cluster {
        let mut cluster = Cluster::prepare();
        cluster.start_and_meet();
        cluster
    }

    pub fn start_and_meet(&mut self) {
        self.start(&ALL);
        for id in ALL {
            wait_for("each node takes part", || {
                ["follower of", "leader, "].iter().any(|it| self.output(id).contains(it))
            });
        }
    }

    pub fn address(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.first_port + id - 1)
    }

    pub fn addresses(&self) -> String {
        ALL.map(|id| self.address(id)).join(",")
    }

    pub fn directory(&self, id: u16) -> PathBuf {
        self.folder.join(id.to_string())
    }

    pub fn log(&self, id: u16) -> PathBuf {
        self.directory(id).join("log")
    }

    /// All that the node has printed.
    pub fn output(&self, id: u16) -> String {
        fs::read_to_string(self.folder.join(format!("{id}.txt"))).unwrap_or_default()
    }

    pub fn command(&self, id: u16) -> Command {
        let mut command = Command::new(built("small-node"));
        command.args(["--cluster", &self.addresses(), "--id", &id.to_string(), "--dir"]).arg(self.directory(id));
        command.args(&self.flags).env("RUST_LOG", "info").envs(self.variables.clone());
        command
    }

    pub fn start(&mut self, ids: &[u16]) {
        for &id in ids {
            let output = File::options().create(true).append(true).open(self.folder.join(format!("{id}.txt"))).unwrap();
            let replaced =
                self.processes[usize::from(id) - 1].replace(self.command(id).stderr(output).spawn().unwrap());
            assert!(replaced.is_none(), "n{id} ran already");
        }
    }

    /// Kills the nodes, and checks that none had ended by itself.
    pub fn kill(&mut self, ids: &[u16]) {
        for &id in ids {
            let mut process = self.processes[usize::from(id) - 1].take().expect("it runs");
            let end = process.try_wait().unwrap();
            process.kill().unwrap();
            process.wait().unwrap();
            assert_eq!(end, None, "n{id} has ended");
        }
    }

    pub fn signal(&self, id: u16, name: &str) {
        signal(self.processes[usize::from(id) - 1].as_ref().expect("it runs"), name);
    }

    pub fn connect(&self, id: u16) -> Session {
        let mut stream = None;
        wait_for("the node listens", || {
            stream = TcpStream::connect(self.address(id)).ok();
            stream.is_some()
        });
        let stream = stream.unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Session(BufReader::new(stream))
    }

    /// Sends `line` to these nodes until one of them has carried it out. Returns that node and its answer.
    pub fn ask(&self, ids: &[u16], line: &str) -> (u16, String) {
        let mut found = None;
        wait_for(line, || {
            let mut answers = ids.iter().map(|id| (*id, self.connect(*id).ask(line)));
            found = answers.find(|(_, answer)| !answer.starts_with("not done") && !answer.starts_with("unknown: the"));
            found.is_some()
        });
        found.unwrap()
    }

    pub fn answer(&self, line: &str) -> String {
        self.ask(&ALL, line).1
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            let _ = process.kill(); // it may have ended already
            let _ = process.wait();
        }
        if std::thread::panicking() {
            println!("{}", ALL.map(|id| self.output(id)).join("\n"));
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// A connection for lines of text.
pub struct Session(pub BufReader<TcpStream>);

impl Session {
    pub fn send(&mut self, line: &str) {
        self.0.get_mut().write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    /// The next line. It is empty if the node has closed the connection.
    pub fn receive(&mut self) -> String {
        let mut line = Vec::new();
        if let Err(error) = self.0.read_until(b'\n', &mut line) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        }
        String::from_utf8_lossy(&line).trim_end().into()
    }

    pub fn ask(&mut self, line: &str) -> String {
        self.send(line);
        self.receive()
    }
}

/// A program of this build. The variable is read at run time, because a shell around the compiler drops names with a hyphen.
pub fn built(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_BIN_EXE_small-node").unwrap()).with_file_name(name)
}

pub fn others(id: u16) -> Vec<u16> {
    ALL.into_iter().filter(|other| *other != id).collect()
}

pub fn signal(process: &Child, name: &str) {
    let kill = format!("kill -{name} {}", process.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
}

#[track_caller]
pub fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    let pause = Duration::from_millis(5);
    for _ in 0..PATIENCE.as_millis() / pause.as_millis() {
        if is_so() {
            return;
        }
        sleep(pause);
    }
    panic!("timed out: {what:.80}");
}

/// Runs a node that must refuse to start, and returns its message.
pub fn refusal(command: &mut Command) -> String {
    let mut process = command.stderr(std::process::Stdio::piped()).spawn().unwrap();
    for _ in 0..2000 {
        if process.try_wait().unwrap().is_some() {
            break;
        }
        sleep(Duration::from_millis(5));
    }

    process.kill().unwrap();
    let output = process.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}
