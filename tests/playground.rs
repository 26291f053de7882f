//! The playground without a browser: its exercises, challenges, saved scripts and HTTP server. `make test-page` plays the
//! same in Chromium.

use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use synod_lab::playground::catalog::{CHALLENGES, EXERCISES};
use synod_lab::playground::script::{BYTES_MAX, COMMANDS_MAX, Run, Script};
use synod_lab::playground::server::Server;

const LED: &str = "cluster 3 led by n1 version=2 pre_vote=off";

fn try_play(script: &[u8]) -> Result<Run, String> {
    let run = Script::parse(script).and_then(|script| script.play());
    run.map_err(|error| error.to_string())
}

fn script_of(commands: &[&str]) -> String {
    commands.iter().map(|command| format!("> {command}\n")).collect()
}

fn play(commands: &[&str]) -> Run {
    try_play(script_of(commands).as_bytes()).unwrap_or_else(|error| panic!("{commands:?}: {error}"))
}

fn refusal(script: &[u8]) -> String {
    try_play(script).err().expect("the script is refused")
}

fn exercise(name: &str) -> &'static str {
    EXERCISES.iter().find(|(known, _)| *known == name).expect("an exercise").1
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// The commands of all buttons.
fn moves(scene: &Value) -> Vec<String> {
    let owners = list(&scene["cards"]).iter().chain(list(&scene["waiting"]));
    let moves = owners.flat_map(|owner| list(&owner["moves"]));
    let commands = moves.map(|offer| offer[1].as_str().expect("a command"));
    commands.chain(["settle", "wait 10ms"]).map(String::from).collect()
}

#[test]
fn every_step_of_an_exercise_or_a_solution_has_a_button() {
    for (name, text) in EXERCISES.iter().chain(CHALLENGES) {
        let script = Script::parse(text.as_bytes()).expect("a script");
        let commands = script.commands();
        for done in 1..commands.len() {
            let command = Vec::from_iter(commands[done].split(' ').filter(|word| !word.contains('='))).join(" ");
            let offered = moves(&play(&commands[..done]).scene());
            assert!(offered.contains(&command), "{name}: {command} in {offered:?}");
        }
    }
}

#[test]
fn a_solution_succeeds_at_its_last_step_and_only_with_its_rule_switched_off() {
    for (rule, text) in CHALLENGES {
        let script = Script::parse(text.as_bytes()).expect("a script");
        let mut commands = script.commands();
        let run = play(&commands);
        let sentence = run.conflict().unwrap_or_else(|| panic!("{rule} is not solved"));
        assert!(sentence.contains("x=1") && sentence.contains("x=2"), "{sentence}");
        assert_eq!(play(&commands[..commands.len() - 1]).conflict(), None, "{rule}");

        let kept = commands[0].replace(&format!(" {}=off", rule.replace('-', "_")), "");
        assert_ne!(kept, commands[0]);
        commands[0] = &kept;
        commands.push("settle");
        assert_eq!(play(&commands).conflict(), None, "{rule}");
    }
}

#[test]
fn the_rescue_is_readable_and_marked() {
    let script = Script::parse(exercise("rescue").as_bytes()).expect("a script");
    let scene = play(&script.commands()[..8]).scene();
    let messages = list(&scene["messages"]);
    let promise = messages.iter().find(|message| message["kind"] == "PROMISE");
    let promise = promise.expect("node 2 has promised");
    assert_eq!(promise["value"], "x=1 @1.1");
    assert_eq!(promise["fields"][2], json!(["accepted", "slot 1: x=1 at 1.1"]));
    assert_eq!(
        promise["why"],
        "Node 3 now has 2 promises, a quorum, and leads at 2.3. In them it finds x=1 in slot 1. That may be chosen \
         already, so it proposes it again."
    );
    let marked = messages.iter().filter(|message| message["mark"] == true);
    let marked: Vec<Value> = marked.map(|it| json!([it["kind"], it["ballot"], it["value"]])).collect();
    assert_eq!(marked, [json!(["ACCEPT", "2.3", "x=1"])]);
    let card = &scene["cards"][2];
    assert_eq!(card["facts"][0], json!(["promised", "2.3"]));
    assert_eq!(card["facts"][1], json!(["votes", "1 of 2, slot 1"]));
    assert_eq!(card["rows"][0], json!({ "label": "slot 1", "text": "x=1 @2.3", "tone": "accepted" }));
}

#[test]
fn an_acknowledged_write_is_overwritten_only_if_the_new_leader_ignores_a_promise() {
    let overwritten = "Node 1 chose x=1 for slot 1, and node 3 chose y=2.";
    for (name, data, conflict) in [("rescue", "x=1, y=2", None), ("rescue-ignored", "y=2", Some(overwritten))] {
        let run = try_play(exercise(name).as_bytes()).expect("a script");
        assert!(run.text.contains("n1 answers put x=1: written, slot=1"), "{name}");
        assert_eq!(run.scene()["cards"][2]["facts"][3], json!(["data", data]));
        assert_eq!(run.conflict(), conflict);
    }
}

#[test]
fn exercises_have_no_housekeeping() {
    for (name, text) in EXERCISES {
        let first = text.lines().find(|line| line.contains(" ACCEPT ballot=")).expect("a proposal");
        assert!(first.contains("slot=1 chosen_upto=0 put x=1"), "{name}: {first}");
        assert!(!text.contains("barrier") && !text.contains("version"), "{name}");
    }
}

#[test]
fn five_nodes_that_are_left_alone_choose_a_write_within_twenty_steps() {
    let mut commands = vec!["cluster 5 plain pre_vote=off".to_owned()];
    loop {
        let run = play(&Vec::from_iter(commands.iter().map(String::as_str)));
        if run.text.contains("answers put x=1: written") {
            break;
        }
        assert!(commands.len() <= 20, "{}", run.text);
        commands.push(run.scene()["next"].as_str().expect("a move").into());
    }
}

#[test]
fn each_rule_of_the_story_mends_the_run_before_it() {
    let catalog = get_catalog();
    let ends = list(&catalog["story"]).iter().map(|chapter| {
        let customers = list(&list(&chapter["pictures"]).last().expect("a step")["customers"]).iter();
        let booked = customers.filter(|customer| customer["state"] == "booked");
        let rules = list(&chapter["rules"]).iter().filter(|rule| **rule == true).count();
        json!([rules, Vec::from_iter(booked.map(|customer| &customer["name"]))])
    });
    let expected = json!([
        [0, ["Ann", "Bob"]],
        [1, ["Bob"]],
        [1, []],
        [2, ["Bob"]],
        [2, ["Ann", "Bob"]],
        [3, ["Bob"]],
        [3, ["Ann", "Bob"]],
        [4, ["Ann"]],
        [4, ["Bob"]]
    ]);
    assert_eq!(Value::from_iter(ends), expected);

    // Bob's server proposes Ann, because a promise has reported her.
    let adoption = &catalog["story"][7];
    assert!(list(&adoption["messages"]).iter().any(|message| message["text"] == "promised; I voted Ann at 1.1"));
    assert_eq!(adoption["pictures"][2]["servers"][2]["proposer"], json!(["Ann at 1.3", "1 vote"]));
    assert_eq!(adoption["pictures"][3]["servers"][2]["seat"], "Ann");
    assert_eq!(adoption["pictures"][3]["customers"][1]["state"], "refused");
}

#[test]
fn a_single_message_is_duplicated_delayed_or_dropped() {
    let states = |commands: &[&str]| {
        let scene = play(&[&[LED, "put n1 x=1", "repeat n1 -> n2 ACCEPT"], commands].concat()).scene();
        let accepts = list(&scene["messages"]).iter().filter(|it| it["kind"] == "ACCEPT");
        Vec::from_iter(accepts.map(|it| it["state"].as_str().expect("a state"))).join(" ")
    };
    assert_eq!(states(&["drop n1 -> n2 ACCEPT #2"]), "flying flying lost");
    assert_eq!(states(&["repeat n1 -> n2 ACCEPT #1"]), "flying flying flying flying");
    let delay = "hold n1 -> n2 ACCEPT #1; hold n1 -> n3 ACCEPT; settle";
    assert_eq!(states(&[delay]), "flying flying ok");
    assert_eq!(states(&[delay, "release n1 -> n3 ACCEPT; settle"]), "flying ok ok");
}

#[test]
fn random_clicks_keep_agreement_and_the_saved_run_loads() {
    for seed in 0..3 {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut commands =
            vec![[LED, "cluster 3 plain pre_vote=off", "cluster 5 led by n1 version=2"][seed as usize % 3].to_owned()];
        let run = loop {
            let run = play(&Vec::from_iter(commands.iter().map(String::as_str)));
            if commands.len() == 40 {
                break run;
            }
            let scene = run.scene();
            let command = match scene["next"].as_str().filter(|_| random.bool()) {
                Some(next) => next.into(),
                None => random.choice(moves(&scene)).expect("a move"),
            };
            commands.push(match &command[..3] {
                "put" if !command.contains('=') => format!("{command} x={}", commands.len()),
                "get" => format!("{command} x"),
                _ => command,
            });
        };
        assert_eq!(run.conflict(), None, "{}", run.text);
        assert_eq!(try_play(run.text.as_bytes()).map(|run| run.text), Ok(run.text));
    }
}

#[test]
#[ignore = "plays all golden scripts a second time: make test-page"]
fn every_golden_script_opens_and_agreement_breaks_only_without_a_rule() {
    for path in crate::scripts::scripts() {
        let text = std::fs::read_to_string(&path).expect("a script can be read");
        let run = try_play(text.as_bytes()).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let is_challenge = CHALLENGES.iter().any(|(_, challenge)| *challenge == text);
        let is_lesson = path.parent().is_some_and(|folder| folder.ends_with("lessons"));
        let is_unsafe = ["story/alone", "story/race", "story/overwrite", "rescue-ignored"]
            .iter()
            .any(|name| path.ends_with(format!("{name}.script")));
        assert_eq!(run.conflict().is_some(), is_challenge || is_unsafe || is_lesson, "{}", path.display());
        assert!(!list(&run.scene()["cards"]).is_empty());
    }
}

#[test]
fn a_script_loads_as_editors_save_it() {
    let text = exercise("rescue");
    let windows = format!("\u{feff}{}", text.replace('\n', "  \r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let commands: String = text.split_inclusive('\n').filter(|line| line.starts_with(['>', '#'])).collect();
    for variant in [windows.as_bytes(), &utf16, text.trim_end().as_bytes(), commands.as_bytes()] {
        assert_eq!(try_play(variant).map(|run| run.text).as_deref(), Ok(text));
    }
}

#[test]
fn a_damaged_script_is_refused_with_its_line_and_the_cause() {
    let saved = play(&[LED, "put n1 x=1", "settle"]).text;
    let after = |command: &str| script_of(&[LED, command]);
    for (script, cause) in [
        (String::new(), "the script has no commands"),
        ("{\"json\": 1}".into(), "line 1: this is not a script"),
        ("> cluster 3\0".into(), "the file is not text"),
        ("> put n1 x=1".into(), "line 1: the first command must be `cluster`"),
        ("> cluster 300".into(), "line 1: \"300\" is not a number from 1 to 9"),
        ("> cluster 3 golden=off".into(), "line 1: there is no rule \"golden\""),
        ("> cluster 3 plain version=3".into(), "line 1: a plain cluster is founded already, and has version 2"),
        (saved.replacen("x=1", "x=2", 1), "line 6: the script has \"n1 -> n2 n3  ACCEPT"),
        (saved[..saved.find("n2 -> n1").expect("a vote")].into(), "line 7: the output \"n2 -> n1"),
        (saved.replace("> settle", "settle"), "line 7: \"settle\" is neither a command nor its output"),
        (after("explode n1"), "line 2: there is no command \"explode n1\""),
        (after("deliver n1 -> n2 ACC"), "line 2: there is no message ACC"),
        (after("crash n4"), "line 2: there is no n4"),
        (after("crash n1; timeout n1"), "line 2: n1 is down"),
        (after("start n1"), "line 2: n1 is running"),
        (after("again n1"), "line 2: the client has sent no such write"),
        (after(LED), "line 2: a script has one `cluster` command"),
        (after("wait 25h"), "line 2: 25h is longer than a day"),
        (after("run 24h"), "line 2: the run is too long"),
        (after(&format!("put n1 x=1{}", "; repeat".repeat(40))), "line 2: more than 1000 messages"),
        (after(&format!("put n1 x={}", "1".repeat(1_000))), "line 2: the line is too long"),
        (after("settle") + &"> settle\n".repeat(COMMANDS_MAX), "line 1001: the script is too long"),
        ("#".repeat(BYTES_MAX + 1), "the script is too long"),
    ] {
        let error = refusal(script.as_bytes());
        assert!(error.starts_with(cause), "{cause}: {error}");
    }
}

fn request(address: SocketAddr, head: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the playground listens");
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).expect("the playground reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the playground answers");
    response
}

fn serve() -> SocketAddr {
    let server = Server::bind(0).expect("a free port");
    let address = server.address().expect("an address");
    std::thread::spawn(|| server.serve());
    address
}

fn get_catalog() -> Value {
    let response = request(serve(), "GET /catalog.json HTTP/1.1\r\nHost: localhost", "");
    serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect("JSON")
}

#[test]
fn the_server_is_on_loopback_and_serves_only_its_own_page() {
    let address = serve();
    assert!(address.ip().is_loopback());
    let _idle = TcpStream::connect(address).expect("the playground listens");
    let (script, long) = ("> cluster 3", "#".repeat(BYTES_MAX + 1));
    let own = "HTTP/1.1\r\nHost: localhost\r\nX-Synod: page";
    for (head, body, status, text) in [
        (format!("GET / {own}"), "", 200, "frame-ancestors 'none'"),
        (format!("GET /catalog.json {own}"), "", 200, "One value is chosen"),
        (format!("POST /run {own}"), script, 200, "timeout n3"),
        (format!("POST /load {own}"), "> cluster", 400, "line 1"),
        (format!("POST /load {own}"), &long, 413, "too long"),
        (format!("GET /run {own}"), "", 404, "no such page"),
        (format!("POST /run {own}\r\nOrigin: http://other.test"), script, 403, "other sites"),
        ("POST /run HTTP/1.1\r\nHost: localhost".into(), script, 403, "X-Synod"),
        ("GET / HTTP/1.1\r\nHost: other.test".into(), "", 403, "Host is not known"),
    ] {
        let response = request(address, &head, body);
        let is_expected = response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text);
        assert!(is_expected && !response.contains("Access-Control"), "{head}: {response}");
    }
}
