//! Firefox, driven by WebDriver BiDi. It can open a page, evaluate expressions in it, and press keys.

use super::{Browser, PATIENCE, Protocol, connect, spawn};
use serde_json::{Value, json};
use std::process::Command;

/// No name resolves, and nothing looks for a network.
const SETTINGS: &str = r#"
user_pref("network.dns.disabled", true);
user_pref("network.trr.mode", 5);
user_pref("network.proxy.type", 0);
user_pref("network.captive-portal-service.enabled", false);
user_pref("network.connectivity-service.enabled", false);
"#;

impl Browser {
    /// Starts the program in `FIREFOX`, or `firefox-esr`.
    pub(in crate::page) fn start_firefox() -> Browser {
        let directory = crate::support::directory();
        std::fs::write(directory.path().join("user.js"), SETTINGS).expect("the profile can be written");
        let mut command = Command::new(std::env::var("FIREFOX").unwrap_or_else(|_| "firefox-esr".into()));
        command.args(["--headless", "--no-remote", "--remote-debugging-port=0", "--profile"]).arg(directory.path());
        // With this, Firefox ends itself before it would connect to another host.
        command.env("MOZ_DISABLE_NONLOCAL_CONNECTIONS", "1");
        let process = spawn(command, directory.path());

        // A new profile takes Firefox much longer than Chromium.
        let socket = connect(&directory.path().join("WebDriverBiDiServer.json"), 3 * PATIENCE, |written| {
            let server: Value = serde_json::from_str(written).ok()?;
            Some((server["ws_port"].to_string(), "/session".into()))
        });
        let mut browser = Browser::new(process, socket, Protocol::Bidi, directory);
        browser.call("session.new", json!({ "capabilities": {} }));
        browser.call("session.subscribe", json!({ "events": ["log.entryAdded"] }));

        let tab = browser.call("browsingContext.create", json!({ "type": "tab" }));
        browser.tab = tab["context"].as_str().expect("a tab").into();
        let viewport = json!({ "context": browser.tab, "viewport": { "width": 1280, "height": 900 } });
        browser.call("browsingContext.setViewport", viewport);
        browser
    }

    pub(super) fn eval_by_bidi(&mut self, expression: &str) -> Result<Value, Value> {
        let params = json!({ "expression": expression, "awaitPromise": true, "target": { "context": self.tab } });
        let result = self.try_call("script.evaluate", params)?;
        match &result["exceptionDetails"] {
            Value::Null => Ok(plain(&result["result"])),
            problem => Err(problem.clone()),
        }
    }

    /// Presses and releases the key of each character.
    pub(super) fn type_by_bidi(&mut self, text: &str) {
        let strokes =
            text.chars().flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key })));
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": Vec::from_iter(strokes) });
        self.call("input.performActions", json!({ "context": self.tab, "actions": [keyboard] }));
    }
}

/// The character by which WebDriver names a key.
pub(super) fn character_of(key: &str) -> &str {
    match key {
        "Enter" => "\u{e007}",
        "Escape" => "\u{e00c}",
        "End" => "\u{e010}",
        "Home" => "\u{e011}",
        "ArrowLeft" => "\u{e012}",
        "ArrowUp" => "\u{e013}",
        "ArrowRight" => "\u{e014}",
        "ArrowDown" => "\u{e015}",
        _ => key,
    }
}

/// The JSON of a value that the protocol describes by its type. An element is an empty object, as in Chromium.
fn plain(described: &Value) -> Value {
    let items = described["value"].as_array().into_iter().flatten();
    match described["type"].as_str() {
        Some("string" | "number" | "boolean" | "null" | "undefined") => described["value"].clone(),
        Some("array") => items.map(plain).collect(),
        _ => items.map(|pair| (pair[0].as_str().unwrap_or_default(), plain(&pair[1]))).collect(),
    }
}
