//! One tab of a real browser without a window: Chromium, driven by its DevTools protocol, or [`firefox`].
//!
//! The browser has a new profile, and all that it writes is in its own directory. It finds no host outside 127.0.0.0/24.

mod firefox;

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

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    DevTools,
    Bidi,
}

/// A running browser. Dropping it ends its processes.
pub(super) struct Browser {
    process: Child,
    socket: WebSocket<TcpStream>,
    protocol: Protocol,
    /// The id of the tab: a session of DevTools, or a context of BiDi.
    tab: String,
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
        rules.push("MAP * ~NOTFOUND , EXCLUDE 127.0.0.*".into());
        let mut command = Command::new(&program);
        command
            .args(FLAGS)
            .args(flags)
            .arg(format!("--host-resolver-rules={}", rules.join(" , ")))
            .arg(format!("--user-data-dir={}", directory.path().display()));
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox"); // it needs an ordinary user
        }
        let process = spawn(command, directory.path());

        let socket = connect(&directory.path().join("DevToolsActivePort"), PATIENCE, |written| {
            let (port, path) = written.split_once('\n').filter(|(_, path)| !path.is_empty())?;
            Some((port.into(), path.trim().into()))
        });
        let mut browser = Browser::new(process, socket, Protocol::DevTools, directory);
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached =
            browser.call("Target.attachToTarget", json!({ "targetId": target["targetId"], "flatten": true }));
        browser.tab = attached["sessionId"].as_str().expect("a session").into();
        for domain in ["Page", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    fn new(process: Child, socket: WebSocket<TcpStream>, protocol: Protocol, directory: tempfile::TempDir) -> Browser {
        Browser {
            process,
            socket,
            protocol,
            tab: String::new(),
            calls: 0,
            complaints: Vec::new(),
            _directory: directory,
        }
    }

    /// Calls a method of the browser's protocol.
    pub(super) fn call(&mut self, method: &str, params: Value) -> Value {
        let result = self.try_call(method, params);
        result.unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    /// # Errors
    /// What the browser says: between two pages, there is nothing that could answer.
    fn try_call(&mut self, method: &str, params: Value) -> Result<Value, Value> {
        self.calls += 1;
        let mut request = json!({ "id": self.calls, "method": method, "params": params });
        if self.protocol == Protocol::DevTools && !self.tab.is_empty() {
            request["sessionId"] = json!(self.tab);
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
                    _ => Err(message),
                };
            }
            match message["method"].as_str() {
                Some("Runtime.exceptionThrown") => self.complain(&message["params"]["exceptionDetails"]),
                Some("Log.entryAdded") => self.complain(&message["params"]["entry"]["text"]),
                Some("log.entryAdded") => self.complain(&message["params"]["text"]),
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
        match self.protocol {
            Protocol::DevTools => self.call("Page.navigate", json!({ "url": url })),
            Protocol::Bidi => self.call("browsingContext.navigate", json!({ "context": self.tab, "url": url })),
        };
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

    /// Scrolls to the element that the expression gives, and returns its center once nothing covers that.
    fn center_of(&mut self, element: &str) -> Value {
        self.wait_for(&format!(
            "((it) => {{
                it.scrollIntoView({{ block: 'nearest', inline: 'nearest', behavior: 'instant' }});
                const box = it.getBoundingClientRect();
                const [x, y] = [box.x + box.width / 2, box.y + box.height / 2];
                return it.contains(document.elementFromPoint(x, y)) && {{ x, y }};
            }})({element})"
        ))
    }

    /// Clicks the center of an element twice. The second click waits until the expression `pause` is true.
    pub(super) fn double_click(&mut self, element: &str, pause: &str) {
        let point = self.center_of(element);
        for (count, condition) in [(1, "true"), (2, pause)] {
            self.wait_for(condition);
            for kind in ["mousePressed", "mouseReleased"] {
                let event =
                    json!({ "type": kind, "x": point["x"], "y": point["y"], "button": "left", "clickCount": count });
                self.call("Input.dispatchMouseEvent", event);
            }
        }
    }

    /// Touches the center of an element, and waits for the click that this causes.
    pub(super) fn tap(&mut self, element: &str) {
        // An earlier tap would make this one the second half of a double tap, which the pages drop.
        self.wait_for("!(performance.now() < window.tappedAt + 400)");
        let point = self.center_of(element);

        self.eval(
            "window.isTapping = true;
            addEventListener('click', () => (window.isTapping = false), { capture: true, once: true })",
        );
        self.call("Input.dispatchTouchEvent", json!({ "type": "touchStart", "touchPoints": [point] }));
        self.call("Input.dispatchTouchEvent", json!({ "type": "touchEnd", "touchPoints": [] }));
        self.wait_for("!window.isTapping");
        self.eval("window.tappedAt = performance.now()");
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
        if self.protocol == Protocol::Bidi {
            return self.type_by_bidi(firefox::character_of(key));
        }
        for kind in ["keyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", json!({ "type": kind, "key": key, "code": key }));
        }
    }

    /// Replaces the text of the field with this id, as typing does.
    pub(super) fn type_into(&mut self, id: &str, text: &str) {
        let field = format!("document.getElementById({id:?})");
        self.wait_for(&format!("{field}.checkVisibility() && !{field}.readOnly && !{field}.disabled"));
        self.eval(&format!("{field}.focus(); {field}.select()"));
        if self.protocol == Protocol::Bidi {
            return self.type_by_bidi(text);
        }
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// The value of an expression in the page. A promise is awaited.
    pub(super) fn eval(&mut self, expression: &str) -> Value {
        self.try_eval(expression).unwrap_or_else(|problem| panic!("{expression}: {problem}"))
    }

    fn try_eval(&mut self, expression: &str) -> Result<Value, Value> {
        if self.protocol == Protocol::Bidi {
            return self.eval_by_bidi(expression);
        }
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
        let own = self.tab.clone();
        let titles = targets.iter().map(|target| {
            let attach = json!({ "targetId": target["targetId"], "flatten": true });
            let attached = self.call("Target.attachToTarget", attach);
            self.tab = attached["sessionId"].as_str().expect("a session").into();
            let title = self.eval("document.title");
            self.tab.clone_from(&own);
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

/// Starts a browser in a process group of its own, with `directory` as its home.
fn spawn(mut command: Command, directory: &Path) -> Child {
    command
        .envs(["HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"].map(|name| (name, directory)))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0);
    command.spawn().unwrap_or_else(|error| panic!("{}: {error}", command.get_program().display()))
}

/// The browser writes the address of its protocol into `file`. `parse` finds the port and the path, once they are there.
fn connect(file: &Path, limit: Duration, parse: impl Fn(&str) -> Option<(String, String)>) -> WebSocket<TcpStream> {
    let until = now() + limit;
    while now() < until {
        if let Some((port, path)) = parse(&std::fs::read_to_string(file).unwrap_or_default()) {
            let address = format!("127.0.0.1:{port}");
            let stream = TcpStream::connect(&address).expect("the browser listens");
            stream.set_read_timeout(Some(limit)).expect("a time limit");
            return tungstenite::client(format!("ws://{address}{path}"), stream)
                .expect("the browser speaks WebSocket")
                .0;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("the browser does not start");
}
