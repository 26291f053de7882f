//! One tab of a real browser without a window, driven by its DevTools protocol.
//!
//! The browser has a new profile, and all that it writes is in its own directory. It finds no host but 127.0.0.1.

use crate::support::now;
use serde_json::{Value, json};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tungstenite::{Message, WebSocket};

/// Time limit for everything that the browser does.
const PATIENCE: Duration = Duration::from_secs(30);
const FLAGS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--remote-debugging-port=0",
    "--window-size=1280,900",
];

/// A running browser. Dropping it ends its processes.
pub(super) struct Browser {
    process: Child,
    socket: WebSocket<TcpStream>,
    session: String,
    calls: u64,
    /// Errors of the page, and what the browser refused.
    complaints: Vec<String>,
    _directory: tempfile::TempDir,
}

impl Browser {
    /// Starts the program in `CHROMIUM`, or `chromium`. These host names lead to 127.0.0.1.
    pub(super) fn start(names: &[&str]) -> Browser {
        Browser::start_in(crate::support::directory(), names, &[])
    }

    /// Like [`Browser::start`], with further flags. `directory` is both the home and the user data directory, so a test
    /// can prepare certificates in `.pki/nssdb`, and settings in `Default/Preferences`.
    pub(super) fn start_in(directory: tempfile::TempDir, names: &[&str], flags: &[&str]) -> Browser {
        let program = std::env::var("CHROMIUM").unwrap_or_else(|_| "chromium".into());
        let mut rules: Vec<String> = names.iter().map(|name| format!("MAP {name} 127.0.0.1")).collect();
        rules.push("MAP * ~NOTFOUND , EXCLUDE 127.0.0.1".into());
        let mut command = Command::new(&program);
        command
            .args(FLAGS)
            .args(flags)
            .arg(format!("--host-resolver-rules={}", rules.join(" , ")))
            .arg(format!("--user-data-dir={}", directory.path().display()))
            .envs(["HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"].map(|name| (name, directory.path())))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0);
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox"); // it needs an ordinary user
        }
        let process = command.spawn().unwrap_or_else(|error| panic!("{program}: {error}"));
        let socket = connect(directory.path());
        let mut browser = Browser {
            process,
            socket,
            session: String::new(),
            calls: 0,
            complaints: Vec::new(),
            _directory: directory,
        };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached =
            browser.call("Target.attachToTarget", json!({ "targetId": target["targetId"], "flatten": true }));
        browser.session = attached["sessionId"].as_str().expect("a session").into();
        for domain in ["Page", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Calls a method of the DevTools protocol.
    pub(super) fn call(&mut self, method: &str, params: Value) -> Value {
        let result = self.try_call(method, params);
        result.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    /// # Errors
    /// What the browser says: between two pages, there is nothing that could answer.
    fn try_call(&mut self, method: &str, params: Value) -> Result<Value, Value> {
        self.calls += 1;
        let mut request = json!({ "id": self.calls, "method": method, "params": params });
        if !self.session.is_empty() {
            request["sessionId"] = json!(self.session);
        }
        self.socket.send(Message::text(request.to_string())).expect("the browser reads");
        loop {
            let message = match self.socket.read() {
                Err(tungstenite::Error::Io(error)) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                message => message.expect("the browser answers in time"),
            };
            let Message::Text(text) = message else { continue };
            let message: Value = serde_json::from_str(&text).expect("the protocol is JSON");
            if message["id"] == self.calls {
                return match &message["error"] {
                    Value::Null => Ok(message["result"].clone()),
                    error => Err(error.clone()),
                };
            }
            match message["method"].as_str() {
                Some("Runtime.exceptionThrown") => self.complain(&message["params"]["exceptionDetails"]),
                Some("Log.entryAdded") => self.complain(&message["params"]["entry"]["text"]),
                _ => {}
            }
        }
    }

    fn complain(&mut self, what: &Value) {
        self.complaints.push(what.to_string());
    }

    /// What the browser has complained about so far.
    pub(super) fn complaints(&self) -> &[String] {
        &self.complaints
    }

    /// Goes to a page, which need not be there.
    pub(super) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Loads the page again, and waits for the new document.
    pub(super) fn reload(&mut self) {
        self.eval("window.isReplaced = true");
        self.call("Page.reload", json!({}));
        self.wait_for("!window.isReplaced && document.readyState === 'complete'");
    }

    /// Presses the browser's Back button, and waits for the earlier address.
    pub(super) fn back(&mut self) {
        let history = self.call("Page.getNavigationHistory", json!({}));
        let place = history["currentIndex"].as_u64().and_then(|place| place.checked_sub(1));
        let earlier = &history["entries"][place.expect("the tab has an earlier page") as usize];

        self.call("Page.navigateToHistoryEntry", json!({ "entryId": earlier["id"] }));
        self.wait_for(&format!("location.href === {} && document.readyState === 'complete'", earlier["url"]));
    }

    /// Makes the window that of a phone: 390 pixels wide, with a touch screen.
    pub(super) fn become_phone(&mut self) {
        self.resize(390, 844);
        self.call("Emulation.setTouchEmulationEnabled", json!({ "enabled": true }));
    }

    /// Scrolls to the element that the expression gives, touches its center, and waits for the click that this causes.
    pub(super) fn tap(&mut self, element: &str) {
        let point = self.wait_for(&format!(
            "((it) => {{
                it.scrollIntoView({{ block: 'nearest', inline: 'nearest', behavior: 'instant' }});
                const box = it.getBoundingClientRect();
                const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
                return it.contains(document.elementFromPoint(x, y)) && {{ x, y }};
            }})({element})"
        ));

        self.eval(
            "window.isTapping = true;
            addEventListener('click', () => (window.isTapping = false), { capture: true, once: true })",
        );
        self.call("Input.dispatchTouchEvent", json!({ "type": "touchStart", "touchPoints": [point] }));
        self.call("Input.dispatchTouchEvent", json!({ "type": "touchEnd", "touchPoints": [] }));
        self.wait_for("!window.isTapping");
    }

    /// Sets the size of the window's content. A narrow one is that of a phone.
    pub(super) fn resize(&mut self, width: u32, height: u32) {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500 });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
    }

    /// With `RECORD` set, replaces the screenshot with this name in `docs`.
    pub(super) fn screenshot(&mut self, name: &str) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name);
        assert!(path.exists(), "the manual has no {name}");
        if std::env::var_os("RECORD").is_none() {
            return;
        }
        let screenshot = self.call("Page.captureScreenshot", json!({}));
        let bytes = self.eval(&format!("Array.from(atob({}), (byte) => byte.charCodeAt(0))", screenshot["data"]));
        let png: Vec<u8> = serde_json::from_value(bytes).expect("an image");
        std::fs::write(path, png).expect("the image can be written");
    }

    /// Presses and releases a key, such as `ArrowUp`, in the element that has the focus.
    pub(super) fn press_key(&mut self, key: &str) {
        for kind in ["keyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", json!({ "type": kind, "key": key, "code": key }));
        }
    }

    /// Replaces the text of the field with this id, as typing does.
    pub(super) fn type_into(&mut self, id: &str, text: &str) {
        let field = format!("document.getElementById({id:?})");
        self.wait_for(&format!("{field}.checkVisibility() && !{field}.readOnly"));
        self.eval(&format!("{field}.focus(); {field}.select()"));
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// The value of an expression in the page. A promise is awaited.
    pub(super) fn eval(&mut self, expression: &str) -> Value {
        self.try_eval(expression).unwrap_or_else(|problem| panic!("{expression}: {problem}"))
    }

    fn try_eval(&mut self, expression: &str) -> Result<Value, Value> {
        let params = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let result = self.try_call("Runtime.evaluate", params)?;
        match &result["exceptionDetails"] {
            Value::Null => Ok(result["result"]["value"].clone()),
            problem => Err(problem.clone()),
        }
    }

    /// The titles of the documents in frames of other sites, which run in processes of their own.
    pub(super) fn foreign_frames(&mut self) -> Vec<String> {
        let targets = self.call("Target.getTargets", json!({ "filter": [{ "type": "iframe" }] }));
        let targets = targets["targetInfos"].as_array().cloned().unwrap_or_default();
        let own = self.session.clone();
        let titles = targets.iter().map(|target| {
            let attach = json!({ "targetId": target["targetId"], "flatten": true });
            let attached = self.call("Target.attachToTarget", attach);
            self.session = attached["sessionId"].as_str().expect("a session").into();
            let title = self.eval("document.title");
            self.session.clone_from(&own);
            title.as_str().unwrap_or_default().to_owned()
        });
        titles.collect()
    }

    /// Waits until the expression is neither null, false nor empty, and returns it.
    pub(super) fn wait_for(&mut self, expression: &str) -> Value {
        let until = now() + PATIENCE;
        loop {
            // While a page loads, its elements are missing.
            let found = self.try_eval(expression).unwrap_or_default();
            if !matches!(&found, Value::Null | Value::Bool(false)) && found != "" {
                return found;
            }
            if now() > until {
                let text = self.eval("document.body.innerText");
                panic!("never true: {expression}\n{}\n{text}", self.complaints.join("\n"));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // All its processes are in one group, and may have ended already.
        let group = rustix::process::Pid::from_child(&self.process);
        let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        let _ = self.process.wait();
    }
}

/// The browser writes port and path of its protocol into its profile.
fn connect(directory: &Path) -> WebSocket<TcpStream> {
    let until = now() + PATIENCE;
    while now() < until {
        let written = std::fs::read_to_string(directory.join("DevToolsActivePort")).unwrap_or_default();
        if let Some((port, path)) = written.split_once('\n').filter(|(_, path)| !path.is_empty()) {
            let address = format!("127.0.0.1:{port}");
            let stream = TcpStream::connect(&address).expect("the browser listens");
            stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
            let url = format!("ws://{address}{}", path.trim());
            return tungstenite::client(url, stream).expect("the browser speaks WebSocket").0;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("the browser does not start");
}
