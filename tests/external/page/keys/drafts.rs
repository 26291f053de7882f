//! What becomes of an edited value: its bytes, its conflicts, and the outcome of its save.

use super::{API, click, delay_writes, select, start, synod, wait_for_text};
use crate::page::browser::Browser;
use crate::support::{PATIENCE, TestCluster, client};
use serde_json::{Value, json};

/// An editor with a node behind it.
struct Editor {
    cluster: TestCluster,
    browser: Browser,
    keys: usize,
}

impl Editor {
    fn start() -> Editor {
        let (cluster, browser) = start(&API);
        Editor { cluster, browser, keys: 0 }
    }

    fn key(&self) -> String {
        format!("key{}", self.keys)
    }

    fn put(&self, value: &str) {
        client(&self.cluster.addresses(), PATIENCE).put(self.key(), value.to_owned()).expect("it is written");
    }

    /// Selects a new key with this value.
    fn open(&mut self, value: &str) -> &mut Editor {
        self.keys += 1;
        self.put(value);
        let key = self.key();
        select(&mut self.browser, &key);
        self
    }

    /// Selects the first occurrence of a text in the text area.
    fn mark(&mut self, text: &str) -> &mut Editor {
        let start = self.browser.eval(&format!("document.getElementById('value').value.indexOf({})", json!(text)));
        assert_ne!(start, -1, "{text:?} is not shown");
        self.browser.eval(&format!(
            "{{ const area = document.getElementById('value');
                area.focus(); area.setSelectionRange({start}, {start} + {}.length) }}",
            json!(text)
        ));
        self
    }

    /// Runs one of the browser's editing commands, as its shortcut would.
    fn command(&mut self, name: &str) -> &mut Editor {
        self.browser.eval("document.getElementById('value').focus()");
        self.browser.call("Input.dispatchKeyEvent", json!({ "type": "keyDown", "commands": [name] }));
        self
    }

    fn type_text(&mut self, text: &str) -> &mut Editor {
        self.browser.call("Input.insertText", json!({ "text": text }));
        self
    }

    /// Pastes a text through the browser's clipboard.
    fn paste(&mut self, text: &str) -> &mut Editor {
        self.browser.eval(&format!(
            "addEventListener('copy', (event) => {{
                event.clipboardData.setData('text/plain', {});
                event.preventDefault();
            }}, {{ once: true }})",
            json!(text)
        ));
        self.command("copy").command("paste")
    }

    fn click(&mut self, id: &str) -> &mut Editor {
        click(&mut self.browser, id);
        self
    }

    /// Saves, and returns the stored value.
    fn save(&mut self) -> String {
        self.click("save");
        wait_for_text(&mut self.browser, "outcome", "Saved");
        let stored = client(&self.cluster.addresses(), PATIENCE).get(self.key()).expect("it is read");
        String::from_utf8(stored.expect("it exists").value.into()).expect("text")
    }

    /// Presses Ctrl and this key.
    fn shortcut(&mut self, key: &str) -> &mut Editor {
        self.browser.call("Input.dispatchKeyEvent", json!({ "type": "keyDown", "key": key, "modifiers": 2 }));
        self
    }

    fn text(&mut self) -> Value {
        self.browser.eval("document.getElementById('value').value")
    }

    /// Saves, and holds back that write until the page calls `release()`.
    fn save_slowly(&mut self) {
        delay_writes(&mut self.browser);
        self.click("save").browser.wait_for("writes === 1");
    }
}

#[test]
fn pasted_text_keeps_its_line_ends() {
    let mut editor = Editor::start();
    for (old, pasted) in [
        ("old", "a\r\nb\r\n"),
        ("one\ntwo", "a\r\nb"),
        ("one\r\ntwo", "a\nb"),
        ("old", "a\\b\r\nc\nd\re"),
        (r#"{"a":1}"#, "{\r\n  \"a\": 2\r\n}\r\n"),
    ] {
        assert_eq!(editor.open(old).command("selectAll").paste(pasted).save(), pasted);
    }
    assert_eq!(editor.open("a\\b\nX\nz").mark("X").paste("1\r\n2").type_text("!").save(), "a\\b\n1\r\n2!\nz");
    assert_eq!(editor.open("a\r\nX\r\nz").mark("X").paste("1\r2").save(), "a\r\n1\r2\r\nz");
    assert_eq!(editor.browser.complaints(), [""; 0]);
}

#[test]
fn copied_value_keeps_its_bytes() {
    let mut editor = Editor::start();
    for value in ["a\r\nb\r\n", "a\r\nb\nc\\", "\0\u{1}\\x41", r#"{"a": [1,2]}"#] {
        editor.open(value).command("selectAll").command("copy");
        assert_eq!(editor.command("paste").save(), value, "into itself");
        assert_eq!(editor.open("other").command("selectAll").command("paste").save(), value, "into another key");
    }
    editor.open("a\r\nb\r\nc").mark("a\nb").command("cut");
    assert_eq!(editor.save(), "\r\nc");
    assert_eq!(editor.open("<X>").mark("X").command("paste").save(), "<a\r\nb>");
    assert_eq!(editor.browser.complaints(), [""; 0]);
}

#[test]
fn pasted_text_has_escapes_only_on_request() {
    let mut editor = Editor::start();
    let json = r#"{"re":"\\d+"}"#;
    assert_eq!(editor.open("\0").command("selectAll").paste(json).save(), json);
    assert_eq!(editor.open("\0Y").mark("Y").paste(json).type_text("!").save(), format!("\0{json}!"));
    assert_eq!(editor.open("old").click("escapes").command("selectAll").paste(r"a\x00").save(), "a\0");
}

#[test]
fn crlf_doubles_no_carriage_return() {
    let mut editor = Editor::start();
    assert_eq!(editor.open("a\r\nb\nc\r\n").click("crlf").save(), "a\r\nb\r\nc\r\n");
}

#[test]
fn undo_takes_back_a_paste_with_its_form() {
    let mut editor = Editor::start();
    for (old, pasted) in [("1\r\n2", "x"), ("1\n2", "y\r\nx"), (r#"{"a":1}"#, "[2]")] {
        editor.open(old).command("selectAll").paste(pasted).command("undo");
        assert_eq!(editor.mark("1").type_text("7").save(), old.replace('1', "7"));
    }

    // This paste rewrites all the text, to give it escapes.
    editor.open("a\\\nX").mark("X").paste("1\r2").shortcut("z");
    assert_eq!(editor.text(), "a\\\nX");
    assert_eq!(editor.shortcut("y").save(), "a\\\n1\r2");

    // A paste that changes only the text can be taken back.
    editor.open("1\r\n2").mark("2").paste("x\r\ny").command("undo");
    assert_eq!(editor.mark("1").type_text("7").save(), "7\r\n2");
}

#[test]
fn new_line_ends_like_the_others() {
    let mut editor = Editor::start();
    for (old, new) in [
        ("a\r\nb", "a\r\nb\r\nc"),
        ("a\nb", "a\nb\nc"),
        ("\u{feff}a\r\nb", "\u{feff}a\r\nb\r\nc"),
        ("a\r\n\nb", "a\r\n\nb\nc"),
    ] {
        editor.open(old).command("moveToEndOfDocument").command("insertNewline");
        assert_eq!(editor.type_text("c").save(), new);
    }
    assert_eq!(editor.open("a\r\nb").click("escapes").mark("b").type_text(r"\x0a").save(), "a\r\n\n");
    assert_eq!(editor.open("a\r\nb").click("crlf").save(), "a\nb");
}

#[test]
fn formatted_json_keeps_its_spaces() {
    let mut editor = Editor::start();
    let spaced = r#"{"a": 1, "b": [1, 2.50]}"#;
    for (old, marked, typed, new) in [
        (spaced, "5", "7", r#"{"a": 1, "b": [1, 2.70]}"#),
        (spaced, "[", "[0,", r#"{"a": 1, "b": [0, 1, 2.50]}"#),
        (spaced, "1,", "1,\"new\":{},", r#"{"a": 1, "new": {}, "b": [1, 2.50]}"#),
        (spaced, "\"a\": 1,", "", r#"{"b": [1, 2.50]}"#),
        ("{ \"é\" :\t1,\"b\":  2 } \r\n", "2", "3", "{ \"é\" :\t1,\"b\":  3 } \r\n"),
        ("[1,2]\n", "2", "2, 3", "[1,2,3]\n"),
    ] {
        editor.open(old);
        assert_eq!(editor.browser.eval("document.getElementById('json').checked"), true, "{old}");
        assert_eq!(editor.mark(marked).type_text(typed).save(), new);
    }
    assert_eq!(editor.open(spaced).mark("5").type_text("7").click("json").save(), r#"{"a": 1, "b": [1, 2.70]}"#);
}

#[test]
fn conflict_marks_the_other_change() {
    let mut editor = Editor::start();
    let value = |last: &str| json!({ "a": "first", "b": vec!["some filler text"; 180], "c": last }).to_string();
    editor.open(&value("old")).mark("first").type_text("mine").put(&value("theirs"));
    wait_for_text(&mut editor.browser, "conflict", "theirs");
    let marks = editor.browser.eval("[...document.querySelectorAll('#conflict mark')].map((mark) => mark.textContent)");
    assert_eq!(marks, json!(["old", "theirs"]));

    editor.put(&value("old"));
    wait_for_text(&mut editor.browser, "conflict", "same value");
}

#[test]
fn conflict_counts_the_other_changes() {
    let mut editor = Editor::start();
    let lines = Vec::from_iter((1..=40).map(|number| format!("line {number}."))).join("\n");
    editor.open(&lines).mark("line 1.").type_text("mine").put(&lines.replace(" 9.", "").replace(" 31.", ""));
    wait_for_text(&mut editor.browser, "conflict-text", "differs in 2 places");
}

#[test]
fn lost_answer_of_a_save_is_no_conflict() {
    let mut editor = Editor::start();
    editor.open("old").mark("old").type_text("mine").browser.eval(
        "{ const send = fetch;
           fetch = async (path, options) => {
               const response = await send(path, options);
               if (options.method === 'POST') throw new TypeError('Failed to fetch');
               return response;
           }; true }",
    );
    assert_eq!(editor.save(), "mine");
    assert_eq!(editor.browser.eval("document.getElementById('conflict').hidden"), true);
}

#[test]
fn conflict_says_that_the_ttl_is_gone() {
    let Editor { cluster, mut browser, .. } = Editor::start();
    synod(&cluster, "put session old --ttl 1h");
    select(&mut browser, "session");
    browser.type_into("value", "mine");
    synod(&cluster, "expire session 1ms");
    wait_for_text(&mut browser, "conflict", "my value, without a TTL");
    wait_for_text(&mut browser, "conflict", "had a TTL");
}

#[test]
fn slow_save_reports_nothing_under_another_key() {
    let mut editor = Editor::start();
    editor.open("old").mark("old").type_text("new").save_slowly();
    synod(&editor.cluster, "put other 1");
    editor.browser.eval("location.hash = '#keys/other'");
    wait_for_text(&mut editor.browser, "value", "1");

    // The save has ended once the page has no unsaved draft, and so would close without a question.
    editor.browser.eval("release()");
    editor.browser.wait_for("dispatchEvent(new Event('beforeunload', { cancelable: true }))");
    assert_eq!(editor.browser.eval("document.getElementById('outcome').value"), "");
    assert_eq!(synod(&editor.cluster, "get key1"), "new\n");
}

#[test]
fn slow_failure_names_its_key() {
    let mut editor = Editor::start();
    editor.open("old").mark("old").type_text("mine").save_slowly();
    editor.put("theirs");
    editor.open("other").browser.eval("release()");

    wait_for_text(&mut editor.browser, "late-failure", "key1: Not saved");
    assert_eq!(editor.browser.eval("document.getElementById('outcome').value"), "");
    select(&mut editor.browser, "key1");
    wait_for_text(&mut editor.browser, "value", "mine");
}
