//! Requests with the answers of a real `redis-server`, in a text file, so that a comparison needs no server.
//!
//! A line is a comment after `#`, or `request  ->  answer`. Blank lines separate sections, each of which begins with an
//! empty store and a new connection. A new request needs no answer: `make redis-recordings` adds it.

use std::collections::BTreeSet;
use std::path::PathBuf;

const ARROW: &str = "  ->  ";
/// A longer answer is written as its beginning, its length and its checksum.
const ANSWER_BYTES_MAX: usize = 400;
/// The weight of a command's first success, and of its first success with certain options, when sequences are selected.
/// A new kind of error has weight 1.
const SUCCESS_WEIGHT: usize = 20;
const OPTIONS_WEIGHT: usize = 4;

/// Synod or Redis: runs the requests of a section, and returns their answers without what may differ between two runs.
type Section<'a> = dyn Fn(&[&str]) -> Vec<String> + 'a;

pub(super) struct Recording {
    path: PathBuf,
    text: String,
}

impl Recording {
    pub(super) fn open(path: PathBuf) -> Recording {
        let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Recording { path, text }
    }

    /// All requests that did not get an error.
    pub(super) fn successes(&self) -> impl Iterator<Item = &str> {
        let exchanges = self.text.lines().filter_map(|line| line.split_once(ARROW));
        exchanges.filter_map(|(request, answer)| (!answer.starts_with('-')).then_some(request))
    }

    /// Panics at every section in which `side` does not give the recorded answers.
    pub(super) fn check(&self, name: &str, side: &Section<'_>) {
        self.check_by(name, side, |recorded, found| recorded == found);
    }

    /// The same for a side that reports no keyspace events, and whose replies need only be alike.
    pub(super) fn check_replies(&self, name: &str, side: &Section<'_>, is_alike: fn(&str, &str) -> bool) {
        self.check_by(name, side, |recorded, found| {
            let reply = recorded.split(" | ").next().unwrap_or_default();
            // The checksum of a long answer covers its events.
            reply.split_once('…').map_or_else(|| is_alike(reply, found), |(start, _)| found.starts_with(start))
        });
    }

    fn check_by(&self, name: &str, side: &Section<'_>, is_same: impl Fn(&str, &str) -> bool) {
        let found = answered(&self.text, side);
        let path = self.path.display();
        let mut differences = Vec::new();
        let mut is_reported = false;
        for (number, (recorded, found)) in (1..).zip(self.text.lines().zip(found.lines())) {
            is_reported &= !recorded.is_empty();
            if !is_same(recorded, found) && !std::mem::replace(&mut is_reported, true) {
                differences.push(format!("{path}:{number}\n  recorded: {recorded}\n  {name}: {found}\n"));
            }
        }
        let advice = "after a change of the requests or of redis-server, run `make redis-recordings`";
        assert!(differences.is_empty(), "{}{advice}", differences.concat());
    }

    /// Checks the recorded answers against `redis`. If `RECORD` is set, rewrites the file with the answers of `redis`
    /// instead. `requests` then turns the current text into the requests to record.
    pub(super) fn check_or_record(&self, redis: &Section<'_>, requests: impl FnOnce(&str) -> String) {
        match std::env::var_os("RECORD") {
            Some(_) => std::fs::write(&self.path, answered(&requests(&self.text), redis)).unwrap(),
            None => self.check("redis-server", redis),
        }
    }
}

/// The text of a recording with about `lines` requests: those of the sequences that show the most kinds of answer. The
/// index of a sequence is its seed.
///
/// A sequence ends before the first answer that differs. The comparison with the server decides whether that is intended.
/// A request that shows nothing new is left out, unless it `matters` to later ones with its answer.
pub(super) fn selection(
    sequences: &[Vec<String>],
    synod: &Section<'_>,
    redis: &Section<'_>,
    matters: fn(&str, &str) -> bool,
    lines: usize,
) -> String {
    let mut candidates = Vec::from_iter(sequences.iter().enumerate().map(|(seed, sequence)| {
        let requests = Vec::from_iter(sequence.iter().map(String::as_str));
        let answers = redis(&requests).into_iter().zip(synod(&requests));
        let agreed = answers.map_while(|(redis, synod)| (redis == synod).then_some(redis));
        let exchanges = Vec::from_iter(requests.into_iter().zip(agreed));
        let kinds = BTreeSet::from_iter(exchanges.iter().flat_map(|(request, answer)| kinds(request, answer)));
        (seed, exchanges, kinds)
    }));
    let mut text = String::from("# Random sequences. Do not edit: `make redis-recordings` selects them again.\n");
    let mut seen = BTreeSet::new();
    let mut selected = 0;
    while selected < lines {
        let worth = |kinds: &BTreeSet<(usize, String)>| kinds.difference(&seen).map(|kind| kind.0).sum::<usize>();
        let best = (0..candidates.len()).max_by_key(|index| worth(&candidates[*index].2));
        let (seed, exchanges, _) = candidates.remove(best.expect("there are enough sequences"));
        text += &format!("\n# seed {seed}\n");
        for (request, answer) in exchanges {
            let known = seen.len();
            seen.extend(kinds(request, &answer));
            if seen.len() > known || matters(request, &answer) {
                text += &format!("{request}\n");
                selected += 1;
            }
        }
    }
    text
}

/// What an exchange shows, each with its weight: that the command can succeed, and its options with the form of the answer.
fn kinds(request: &str, answer: &str) -> Vec<(usize, String)> {
    let is_name = |word: &&str| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let command = Vec::from_iter(request.split(' ').take(2).filter(is_name)).join(" ");
    if answer.starts_with('-') {
        return vec![(1, format!("{command} {answer:.20}"))];
    }
    let options = Vec::from_iter(request.split(' ').filter(is_name)).join(" ");
    let is_empty = [":0", ":-1", ":-2", "$-1", "*-1", "_", "*[]", "~[]", "%[]", "+QUEUED"].contains(&answer);
    let is_negative = request.contains(" -");
    if is_empty {
        vec![(SUCCESS_WEIGHT, format!("{command} is empty"))]
    } else {
        vec![(SUCCESS_WEIGHT, command), (OPTIONS_WEIGHT, format!("{options} {is_negative} {answer:.1}"))]
    }
}

/// `text` with the answers of `side`.
fn answered(text: &str, side: &Section<'_>) -> String {
    let section = |section: &str| {
        let requests = Vec::from_iter(section.lines().filter_map(request_of));
        let mut answers = side(&requests).into_iter();
        let lines = section.lines().map(|line| match request_of(line) {
            Some(request) => format!("{request}{ARROW}{}\n", shortened(answers.next().expect("an answer"))),
            None => format!("{line}\n"),
        });
        String::from_iter(lines)
    };
    Vec::from_iter(text.split("\n\n").map(section)).join("\n")
}

fn request_of(line: &str) -> Option<&str> {
    let request = line.split(ARROW).next();
    request.filter(|request| !request.is_empty() && !request.starts_with('#'))
}

fn shortened(answer: String) -> String {
    match answer.len() {
        ..=ANSWER_BYTES_MAX => answer,
        bytes => format!("{answer:.100}… ({bytes} bytes, CRC {:08x})", crc32fast::hash(answer.as_bytes())),
    }
}
