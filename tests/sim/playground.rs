//! The playground without a browser: its exercises, challenges, saved scripts and HTTP server. `make test-page` plays the
//! same in Chromium.

use crate::support::connect;
use crate::support::http::Request;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use synod_lab::playground::catalog::{CHALLENGES, EXERCISES, STORY};
use synod_lab::playground::lesson::Played;
use synod_lab::playground::script::{BYTES_MAX, COMMANDS_MAX, Run, Script};
use synod_lab::playground::server::Server;
use synod_lab::playground::standalone;
use synod_sim::lessons::LESSONS;

const LED: &str = "cluster 3 led by n1 pre_vote=off";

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
    assert_eq!(promise["value"], "x=1 at 1.1");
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
    assert_eq!(card["rows"][0], json!({ "label": "slot 1", "text": "x=1 at 2.3", "tone": "accepted" }));
}

#[test]
fn an_acknowledged_write_is_overwritten_only_if_the_new_leader_ignores_a_promise() {
    let overwritten = "Two values are chosen for slot 1: x=1 at ballot 1.1, and y=2 at ballot 2.3.";
    for (name, data, conflict) in [("rescue", "x=1, y=2", None), ("rescue-ignored", "y=2", Some(overwritten))] {
        let run = try_play(exercise(name).as_bytes()).expect("a script");
        assert!(run.text.contains("n1 answers put x=1: written, slot=1"), "{name}");
        assert_eq!(run.scene()["cards"][2]["facts"][3], json!(["data", data]));
        assert_eq!(run.conflict(), conflict);
    }
}

#[test]
fn a_value_is_called_chosen_only_if_a_majority_has_accepted_it() {
    for (name, verdict) in [
        ("adoption", "Two values are chosen for slot 1: x=1 at ballot 1.1, and x=2 at ballot 2.2."),
        ("majority", "Node 1 took x=1 as chosen for slot 1, and now node 5 takes x=2."),
        ("count-votes-once", "Node 1 took x=1 as chosen for slot 1, but x=2 is chosen."),
        ("sync-before-own-vote", "Node 1 took x=1 as chosen for slot 1, but x=2 is chosen."),
        ("compare-ballots", "Node 1 takes x=1 as chosen for slot 1, but x=2 is chosen."),
    ] {
        let (_, text) = CHALLENGES.iter().find(|(known, _)| *known == name).expect("a challenge");
        assert_eq!(try_play(text.as_bytes()).expect("a script").conflict(), Some(verdict));
    }
}

#[test]
fn votes_add_up_only_for_one_value_on_disks_that_remain() {
    let is_chosen = |commands: &[&str]| play(commands).scene()["notes"].to_string().contains("it is chosen");

    // Node 2 votes for x=1, and node 1 for x=2 at the same ballot.
    let reused = [
        "cluster 3 plain led by n1 pre_vote=off use_ballots_once=off",
        "hold-sync n1; put n1 x=1; deliver n1 -> n2 ACCEPT; cut n2; crash n1; start n1; elect n1; put n1 x=2",
        "deliver n1 -> n3 ACCEPT",
    ];
    assert!(!is_chosen(&reused[..2]));
    assert!(is_chosen(&reused));

    let third_vote = |fault: &str| {
        let two_votes = "put n1 x=1; deliver n1 -> n2 ACCEPT";
        is_chosen(&["cluster 5 plain led by n1", two_votes, fault, "deliver n1 -> n3 ACCEPT"])
    };
    assert!(third_vote("crash n2"));
    assert!(!third_vote("crash n2; erase n2"));
}

#[test]
fn a_reaction_has_the_same_reason_without_a_connection() {
    let why = |commands: &[&str], kind: &str| {
        let scene = play(commands).scene();
        let mut arrived = list(&scene["messages"]).iter().filter(|it| it["kind"] == kind && it["state"] == "ok");
        arrived.next_back().expect("a message")["why"].as_str().expect("a reason").to_owned()
    };

    let pre_vote = ["cluster 3 plain led by n1", "timeout n2; hold n2 -> n1 PREVOTE", "release; deliver n1 PREVOTE"];
    assert_eq!(why(&pre_vote, "PREVOTE"), "Node 1 says no: it leads itself.");
    assert_eq!(
        why(&[pre_vote[0], pre_vote[1], "crash n2", pre_vote[2]], "PREVOTE"),
        "Node 1 says no: it leads itself. Its PREVOTE_ANSWER is lost, because it has no connection to node 2."
    );

    let rescue = [
        "cluster 3 plain led by n1 pre_vote=off",
        "put n1 x=1; deliver n2 ACCEPT; crash n1; timeout n3; deliver PREPARE; hold PROMISE; crash n2",
        "release; deliver PROMISE",
    ];
    let reason = why(&rescue, "PROMISE");
    assert!(reason.contains("it finds x=1 in slot 1"), "{reason}");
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

/// Applies the changes of a recording, as the page does.
fn changed(old: &Value, changes: &Value) -> Value {
    let (mut new, Some(parts)) = (old.clone(), changes.as_object()) else { return changes.clone() };
    match &mut new {
        Value::Object(fields) => fields.extend(parts.iter().map(|(key, part)| (key.clone(), changed(&old[key], part)))),
        Value::Array(items) => {
            for (at, part) in BTreeMap::from_iter(parts.iter().map(|(at, part)| (at.parse().expect("an index"), part)))
            {
                match items.get_mut::<usize>(at) {
                    Some(item) => *item = changed(item, part),
                    None => items.push(changed(items.last().unwrap_or(&Value::Null), part)),
                }
            }
        }
        _ => return changes.clone(),
    }
    new
}

/// The picture at the end of each step of a chapter.
fn pictures(chapter: &Value) -> Vec<Value> {
    let mut all = Vec::new();
    for changes in list(&chapter["pictures"]) {
        all.push(changed(all.last().unwrap_or(&Value::Null), changes));
    }
    list(&chapter["ends"]).iter().map(|end| all[end.as_u64().expect("a number") as usize].clone()).collect()
}

#[test]
fn each_rule_of_the_story_mends_the_run_before_it() {
    let catalog = get_catalog();
    let (_log, chapters) = list(&catalog["story"]).split_last().expect("chapters");
    let chapters = Vec::from_iter(chapters.iter().map(pictures));
    let tickets = chapters.iter().map(|pictures| {
        let customers = list(&pictures.last().expect("a step")["customers"]).iter();
        let booked = customers.filter(|customer| customer["state"] == "booked");
        Vec::from_iter(booked.filter_map(|customer| customer["name"].as_str())).join(" ")
    });
    let both = "Ann Bob";
    assert_eq!(Vec::from_iter(tickets), [both, "Bob", "", "Bob", both, "Bob", both, "Ann", both, "Bob", "Ann", "Ann"]);

    // Bob's node proposes Ann, because the node that both majorities share has reported her.
    let adoption = &chapters[7];
    let majorities = json!([
        { "proposer": 1, "members": [1, 2], "tone": "Ann", "text": "This majority chose Ann at 1.1" },
        {
            "proposer": 3, "members": [2, 3], "tone": "promised",
            "text": "This majority promised 1.3. Node 2 reported Ann at 1.1",
        },
    ]);
    assert_eq!(adoption[1]["majorities"], majorities);
    let crashed = &adoption[1]["nodes"][0];
    let lost = &adoption[1]["messages"][1];
    assert_eq!(json!([crashed["is_up"], crashed["acceptor"][0]]), json!([false, "voted Ann at 1.1"]));
    assert_eq!(json!([lost["to"], lost["text"], lost["state"]]), json!([3, "promise 1.1?", "lost"]));
    assert!(list(&adoption[1]["messages"]).iter().any(|message| message["text"] == "promised; I voted Ann at 1.1"));
    assert_eq!(adoption[2]["nodes"][2]["proposer"], json!(["Ann at 1.3", "1 vote"]));
    assert_eq!(adoption[3]["customers"][1]["state"], "refused");

    // The chapter that argues for rule 5 includes a rival vote, and every picture shows the majority that chose Ann.
    let why = &chapters[10];
    let rivals = "This majority promised 2.3. Node 2 reported Ann at 2.1. Node 3 reported Bob at 1.3";
    assert_eq!(why[1]["majorities"][1]["text"], rivals);
    assert!(why.iter().all(|picture| picture["majorities"][0]["text"] == "This majority chose Ann at 2.1"));

    // Its table shows the induction: after the choice, each ballot takes Ann from a row above it.
    let ballots = json!([
        { "ballot": "1.3", "reports": [], "name": "Bob", "result": "1 vote" },
        { "ballot": "2.1", "reports": [], "name": "Ann", "result": "chosen" },
        { "ballot": "2.3", "reports": ["Ann at 2.1", "Bob at 1.3"], "name": "Ann", "result": "1 vote" },
        { "ballot": "3.3", "reports": ["Ann at 2.3", "Ann at 2.1"], "name": "Ann", "result": "1 vote" },
    ]);
    assert_eq!((&why[3]["ballots"], &why[3]["messages"]), (&ballots, &json!([])));

    // The names of the messages first appear in the picture that the reader knows.
    let texts = list(&chapters[11][1]["messages"]).iter().map(|message| &message["text"]);
    let of_node_2 = ["PREPARE 1.1", "PROMISE 1.1", "ACCEPT Ann at 1.1", "ACCEPTED 1.1"];
    assert!(of_node_2.iter().all(|name| texts.clone().any(|text| text == name)), "{}", chapters[11][1]);
}

#[test]
fn the_log_chapter_shows_adoption_in_slot_2() {
    let catalog = get_catalog();
    let log = pictures(list(&catalog["story"]).last().expect("chapters"));
    let data = Vec::from_iter(list(&log[2]["nodes"]).iter().map(|node| &node["learner"]));
    assert_eq!(data, ["x=1, y=2", "x=1", "x=1"], "the followers are one write behind");

    let quorums = json!([
        { "proposer": 1, "members": [1, 2], "tone": "chosen", "text": "This quorum chose y=2 at 1.1 for slot 2" },
        { "proposer": 3, "members": [2, 3], "tone": "chosen", "text": "This quorum chose y=2 at 2.3 for slot 2" },
    ]);
    assert_eq!(log[3]["majorities"], quorums);
    assert_eq!(log[3]["nodes"][1]["acceptor"], json!(["slot 1: x=1 at 1.1", "slot 2: y=2 at 2.3", "promised 2.3"]));
    let after_crash = &list(&log[3]["messages"])[list(&log[2]["messages"]).len()..];
    let texts = Vec::from_iter(after_crash.iter().map(|message| &message["text"]));
    assert_eq!(texts, ["PREPARE 2.3", "PROMISE; I voted y=2 at 1.1", "ACCEPT slot 2: y=2", "ACCEPTED slot 2"]);
}

#[test]
fn each_chapter_asks_a_question_that_has_one_right_answer_and_a_step_to_show_it() {
    for (name, text) in STORY {
        let comments = Vec::from_iter(text.split("\n> "));
        let questions = comments.iter().enumerate().filter(|(_, comment)| comment.contains("\n# ? "));
        assert_ne!(questions.clone().count(), 0, "{name}");
        for (step, comment) in questions {
            assert!(comment.matches("\n# + ").count() == 1 && comment.contains("\n# - "), "{name}: {comment}");
            assert!(step + 2 < comments.len(), "{name}: {comment}");
        }
    }
}

#[test]
fn the_page_in_docs_has_the_runs_of_this_code() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/learn-paxos.html");
    let html = standalone::html();
    if std::env::var_os("RECORD").is_some() {
        std::fs::write(path, &html).expect("the page can be written");
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|recorded| recorded == html);
    assert!(is_current, "docs/learn-paxos.html is out of date; record it again: make learn-paxos");
    assert!(html.len() < 500_000, "the page has {} bytes", html.len());
}

#[test]
fn a_mistake_is_explained_as_one_and_only_with_its_rule_broken() {
    let explanations = |run: &Run| {
        String::from_iter(list(&run.scene()["messages"]).iter().filter_map(|message| message["why"].as_str()))
    };
    for (name, mistake) in [
        ("highest-ballot-wins", "proposes x=1 of ballot 1.1 for slot 1. It ignores x=2 of the higher ballot 2.3"),
        ("use-ballots-once", "It can only guess"),
        ("majority", "2 votes, which it wrongly takes for a quorum"),
        ("count-votes-once", "wrongly counts the vote of node 2 again"),
        ("promise-survives-restart", "breaks its promise 2.3"),
        ("sync-before-promise", "wrongly sends its PROMISE"),
        ("sync-before-own-vote", "wrongly counts its own vote"),
        ("compare-ballots", "wrongly takes x=1 as chosen"),
        ("recover-before-votes", "It reports no vote, although it has voted"),
        ("drop-forgotten-votes", "ignores whether a node has lost its disk"),
    ] {
        let lesson = LESSONS.iter().find(|lesson| lesson.name == name).expect("a lesson");
        let played = Played::new(lesson).expect("a script");
        let broken = explanations(&played.broken);
        let kept = explanations(&played.kept);
        assert!(broken.contains(mistake), "{name}: {broken}");
        assert!(!kept.contains(mistake) && !kept.contains("wrongly"), "{name}: {kept}");
    }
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
            vec![[LED, "cluster 3 plain pre_vote=off", "cluster 5 led by n1"][seed as usize % 3].to_owned()];
        let run = loop {
            let run = play(&Vec::from_iter(commands.iter().map(String::as_str)));
            if commands.len() == 40 {
                break run;
            }
            let scene = run.scene();
            let command = match scene["next"].as_str() {
                Some(next) if random.bool() => next.into(),
                _ => random.choice(moves(&scene)).expect("a move"),
            };
            commands.push(match &command[..3] {
                "put" if !command.contains('=') => format!("{command} x={}", commands.len()),
                "get" => format!("{command} x"),
                _ => command,
            });
        };
        assert_eq!(run.conflict(), None, "{}", run.text);
        let explained = run.scene()["messages"].to_string();
        assert!(!explained.contains("wrongly") && !explained.contains("forgotten"), "{explained}");
        assert_eq!(try_play(run.text.as_bytes()).map(|run| run.text), Ok(run.text));
    }
}

#[test]
#[ignore = "plays all golden scripts a second time: make test-page"]
fn every_golden_script_opens_and_agreement_breaks_only_without_a_rule() {
    for path in super::scripts::scripts() {
        let text = std::fs::read_to_string(&path).expect("a script can be read");
        let run = try_play(text.as_bytes()).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let is_challenge = CHALLENGES.iter().any(|(_, challenge)| *challenge == text);
        let is_lesson = path.parent().is_some_and(|folder| folder.ends_with("lessons"));
        let is_unsafe = ["story/alone", "story/race", "story/overwrite", "story/reports", "rescue-ignored"]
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
        ("> cluster 3 plain version=3".into(), "line 1: a plain cluster is already initialized, and has version 2"),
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
        (
            after(&format!("put n1 x=1{}{}", "; repeat".repeat(8), "; hold; release".repeat(20))),
            "line 2: the run is too long",
        ),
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

fn serve() -> SocketAddr {
    let server = Server::bind(0).expect("a free port");
    let address = server.address().expect("an address");
    std::thread::spawn(|| server.serve());
    address
}

fn get_catalog() -> Value {
    Request::new("GET /catalog.json").send(connect(serve())).expect("the playground answers").json()
}

#[test]
fn the_server_is_on_loopback_and_serves_only_its_own_page() {
    let address = serve();
    assert!(address.ip().is_loopback());
    let _idle = connect(address);
    let script = "> cluster 3";
    let long = "#".repeat(BYTES_MAX + 1);
    let own = |line| Request::new(line).headers(["X-Synod: page"]);
    for (request, body, status, text) in [
        (own("GET /"), "", 200, "frame-ancestors 'none'"),
        (own("GET /catalog.json"), "", 200, "One value is chosen"),
        (own("POST /run"), script, 200, "timeout n3"),
        (own("POST /load"), "> cluster", 400, "line 1"),
        (own("POST /load"), &long, 413, "too long"),
        (own("GET /run"), "", 404, "no such page"),
        (own("POST /run").headers(["Origin: http://other.test"]), script, 403, "other sites"),
        (Request::new("POST /run"), script, 403, "X-Synod"),
        (Request::new("GET /").host("other.test"), "", 403, "Host is not known"),
    ] {
        let response = request.body(body).send(connect(address)).expect("the playground answers");
        let response = [&response.head, response.text()].concat();
        let is_expected = response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text);
        assert!(is_expected && !response.contains("Access-Control"), "{status} {text}: {response}");
    }
}
