//! The monitor right: it diagnoses all nodes, changes nothing, and reveals only what its user may read.

use crate::support::http::{Request, Response};
use crate::support::run::Run;
use crate::support::secured::{SLOW_SCRIPT, Secured};
use crate::support::{connect, wait_for};

const USERS: [&str; 4] = ["app write", "reader read", "full read monitor", "narrow read=open/ monitor"];

fn send(secured: &Secured, request: &Request) -> Response {
    request.send(connect(secured.cluster.debug_address(1))).expect("the node answers")
}

/// Runs `synod` until it succeeds, because a relayed command has a fixed timeout. Returns what it prints.
fn output(secured: &Secured, user: &str, line: &str) -> String {
    let mut text = String::new();
    wait_for(&format!("{user} runs {line}"), || {
        let ran = secured.synod(user, line).run();
        println!("{user}: {line}: {:?} {}", ran.code, ran.stderr);
        text = ran.stdout;
        ran.code == Some(0)
    });
    text
}

/// The application is at node 2, so node 1 must redact its peer's answers.
#[test]
fn monitor_sees_only_readable_keys() {
    let secured = Secured::start(2, &USERS, &["--allow-faults", "--redis-steps", "400000000"]);
    let mut app = secured.redis("app", 2);
    let app_address = app.address();
    for (user, reads_all, count) in [("full", true, ":1"), ("narrow", false, ":2")] {
        assert_eq!(app.call(&["EVAL", SLOW_SCRIPT, "1", "hidden-count", "hidden-argument"]), count);
        // A report leaves out a node that does not answer within a second. Such a report must not reveal anything either.
        let mut check = |expected: &str, ask: &dyn Fn() -> String| {
            wait_for(&format!("{user} sees {expected}"), || {
                for write in ["SET open/door 1", "PUBLISH hidden-channel hidden-message", "SET hidden-key hidden-value"]
                {
                    assert!(!app.ask(write).starts_with('-'));
                }
                let text = ask();
                let reveals = ["hidden", "checksum\":", "\"digest\":"].iter().any(|part| text.contains(part));
                assert!(reads_all || !reveals, "{user}: {text}");
                text.contains(expected) && text.contains("hidden") == reads_all
            });
        };
        for line in [
            "top --once --interval 1ms --output json",
            "debug 2 top",
            "debug 2 json report",
            "debug 1 on 2 top",
            "debug 1 on 2 report",
            "debug 1 json on 2 report",
            "debug 1 json trace",
        ] {
            check("open/door", &|| output(&secured, user, line));
        }
        check("open/door", &|| send(&secured, &secured.request(user, "GET /trace.json")).text().to_owned());
        check("reached node 2", &|| output(&secured, user, "explain"));
        check(&app_address, &|| secured.redis(user, 1).whole_reply(&["SLOWLOG", "GET"]));
        let status = output(&secured, user, "debug 1 on 2 status");
        assert!(status.contains("\ndamage "), "{status}");
        assert!(status.contains("\ndigest ") == reads_all && !status.contains("users_problem"), "{status}");
    }
    let readable = &send(&secured, &secured.request("narrow", "GET /v1")).ok()["readable"];
    assert_eq!(*readable, serde_json::json!([{ "prefix": "open/", "write": false }]));
}

#[test]
fn monitor_changes_nothing() {
    let secured = Secured::start(2, &USERS, &["--allow-faults"]);
    for command in ["snapshot", "scrub now", "archived", "fault clear", "put a 1", "entries 1", "slots", "get a"] {
        for route in ["debug 1", "debug 1 on 2"] {
            secured.synod("narrow", &format!("{route} {command}")).run().shows(3, "narrow may not");
        }
    }
    secured.synod("reader", "debug 1 top").run().shows(3, "the monitor right");
    let command = secured.request("full", "POST /do").headers(["X-Synod: page"]).body("1 put a 1");
    assert_eq!(send(&secured, &command).status, 403);
    assert_eq!(send(&secured, &secured.request("reader", "GET /trace.json")).status, 403);

    let [mut monitor, mut reader] = ["full", "reader"].map(|user| secured.redis(user, 1));
    assert!(monitor.ask("SLOWLOG RESET").starts_with("-NOPERM"));
    assert!(reader.ask("SLOWLOG GET").starts_with("-NOPERM"));
    for mut app in [1, 2].map(|node| secured.redis("app", node)) {
        let address = format!(" addr={} ", app.address());
        assert!(monitor.whole_reply(&["CLIENT", "LIST"]).contains(&address));
        assert!(!reader.whole_reply(&["CLIENT", "LIST"]).contains(&address));
        assert_eq!(monitor.call(&["CLIENT", "KILL", "ADDR", &app.address()]), ":0");
        assert_eq!(app.ask("PING"), "+PONG");
    }
}

#[test]
fn monitor_learns_of_a_refused_users_file() {
    let secured = Secured::start(1, &USERS, &[]);
    std::fs::write(&secured.users_file, "hidden\n").expect("the file is writable");
    assert!(secured.cluster.signal(1, rustix::process::Signal::HUP));
    let status = |user| secured.synod(user, "debug 1 status").run().ok().stdout;
    wait_for("the refusal", || status("narrow").contains("its log says why"));
    assert!(!status("narrow").contains("hidden"));
    assert!(!status("reader").contains("users_problem"));
}
