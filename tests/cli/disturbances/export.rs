//! An export is one complete state, although a worker moves a job between two lists after they were listed.

use super::gate;
use super::site::keys_of;
use crate::support::run::{Ran, Run};
use crate::support::secured::Secured;
use serde_json::json;
use std::time::Duration;

/// More bytes than a handshake, a status and a listing have, and fewer than the list `q/b`.
const HALFWAY_BYTES: usize = 300_000;

/// The commands of a worker at its nth step. It makes a step whenever bytes pass between the export and the node.
type Steps = fn(u32) -> Vec<String>;

fn no_further_steps(_: u32) -> Vec<String> {
    Vec::new()
}

/// Each answer about `q/z` is outdated when it arrives.
fn edit_one_list(_: u32) -> Vec<String> {
    vec!["RPUSH q/z x".into(), "INCR q/pushes".into()]
}

/// Each list of changes has a new key, which is edited before the export can ask for it.
fn edit_new_lists(step: u32) -> Vec<String> {
    vec![format!("RPUSH q/new{step} x"), format!("RPUSH q/new{} x", step + 1)]
}

/// `q/a` is read before the job moves from it to `q/z`, which is read afterwards.
fn export_beside_worker(user: &str, flags: &str, steps: Steps) -> (Ran, Secured) {
    let secured = Secured::start(1, &["root admin", "app write=q/"], &[]);
    let list =
        |key: &str, elements: Vec<String>| format!("{}\n", json!({ "key": key, "type": "list", "elements": elements }));
    let mut lines = list("q/a", vec!["job".into(), "stays".into()]) + &list("q/b", vec!["x".repeat(100_000); 6]);
    lines += &(list("q/a0", vec!["x".into()]) + &list("q/a1", vec!["x".into()]));
    // These outnumber the requests in flight, so that `q/z` is not asked for before `q/b` has arrived.
    lines.extend((0..300).map(|number| list(&format!("q/m{number}"), vec!["x".into()])));
    lines += &list("q/z", vec!["stays".into()]);
    secured.synod("app", "import --timeout=30s -").run_with(lines).ok();

    let mut worker = secured.redis("app", 1);
    let mut step = 0;
    let address = gate::start(vec![secured.cluster.address(1)], move |bytes| {
        if bytes <= HALFWAY_BYTES {
            return;
        }

        if step == 0 {
            for command in ["LMOVE q/a q/z LEFT LEFT", "DEL q/a0", "SET q/a1 text", "SADD q/added x"] {
                worker.must(command);
            }
        }
        for command in steps(step) {
            worker.must(&command);
        }
        step += 1;
    });
    let ran = secured.synod(user, &format!("export q/ --timeout=30s{flags}")).env("SYNOD_ENDPOINTS", address).run();
    (ran, secured)
}

fn jobs(export: &Ran) -> [bool; 2] {
    let keys = keys_of(&export.stdout);
    ["q/a", "q/z"].map(|key| keys[key].contains("job"))
}

#[test]
fn changed_keys_are_read_again() {
    let (export, secured) = export_beside_worker("app", "", no_further_steps);
    let afterwards = secured.synod("app", "export q/ --timeout=30s").run().ok();
    assert_eq!(jobs(&export), [false, true]);
    assert!(export.ok().parts() == afterwards.parts(), "the lines and the revision are those of the last state");
}

#[test]
fn busy_collection_is_exported_at_one_revision() {
    let (export, _) = export_beside_worker("app", "", edit_one_list);
    let export = export.ok();
    assert_eq!(jobs(&export), [false, true]);

    let keys = keys_of(&export.stdout);
    assert_eq!(keys["q/pushes"], format!("\"{}\"", keys["q/z"].matches('x').count()));
}

#[test]
fn admin_gets_one_state_from_a_backup() {
    let (export, mut secured) = export_beside_worker("root", "", edit_new_lists);
    assert_eq!(jobs(&export.reports(0, "keys as of revision")), [false, true]);

    // The alert for missing backups must not count the temporary one.
    secured.synod("root", "backup -").run().ok();
    secured.cluster.wait_for_line(&["has stored a backup"]);
    secured.cluster.rest(Duration::from_millis(200));
    assert_eq!(secured.cluster.count_lines(&["has stored a backup"]), 1);
}

#[test]
fn other_user_is_refused() {
    let (export, secured) = export_beside_worker("app", "", edit_new_lists);
    let export = export.reports(3, "changes faster than it can be exported").reports(3, "requires the admin right");
    assert_eq!(export.reports(3, "--allow-incomplete").stdout, "");
    assert_eq!(jobs(&secured.synod("app", "export q/ --timeout=30s").run().ok()), [false, true]);
}

#[test]
fn flag_accepts_a_job_in_both_lists() {
    let (export, _) = export_beside_worker("app", " --allow-incomplete", no_further_steps);
    assert_eq!(jobs(&export.reports(0, "a later state of 1 collection")), [true, true]);
}
