//! A headless Chromium, driven by the DevTools protocol over a pipe.
//!
//! <https://chromedevtools.github.io/devtools-protocol/>

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::{Process, ProcessExt};

/// The timeout for any browser operation.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The names of the Chromium executable, in order of preference.
const NAMES: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

/// A running browser with a single page.
pub(crate) struct Browser {
    process: Process,
    commands: ChildStdin,
    messages: Receiver<Value>,
    session: Option<String>,
    count: u64,
    profile: PathBuf,
    /// The page's uncaught exceptions and console errors.
    pub(crate) errors: Vec<String>,
    /// The URLs that the page requested, excluding its own file.
    pub(crate) requests: Vec<String>,
    loaded: bool,
}

/// The emulated system colour scheme.
#[derive(Clone, Copy)]
pub(crate) enum Scheme {
    Light,
    Dark,
}

impl Browser {
    /// Starts Chromium, or returns `None` if it is not installed.
    ///
    /// # Panics
    ///
    /// Panics if Chromium is missing and `CI_REQUIRE_ENGINES` is set.
    pub(crate) fn start(name: &str) -> Option<Self> {
        let Some(program) = NAMES.into_iter().find_map(harness::processes::find) else {
            let required = std::env::var_os("CI_REQUIRE_ENGINES").is_some();
            assert!(!required, "Chromium not found, and CI_REQUIRE_ENGINES is set");
            // Avoid `println!`, whose output is captured when the test passes.
            let _ =
                writeln!(std::io::stderr(), "skipped: the page `{name}` in a browser: no Chromium");
            return None;
        };
        let profile = scratch().join(format!("profile-{name}-{}", std::process::id()));
        // The protocol uses file descriptors 3 and 4. A shell sets them up, which avoids `unsafe`.
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#])
            .arg(program)
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-quic",
                "--disable-dev-shm-usage",
                "--no-first-run",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                "--remote-debugging-pipe",
                "--window-size=1440,1000",
            ])
            .arg(format!("--user-data-dir={}", profile.display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = Process::start(&mut shell);
        let commands = process.child().stdin.take().expect("piped");
        let answers = BufReader::new(process.child().stdout.take().expect("piped"));
        let (sender, messages) = channel();
        thread::spawn(move || {
            for bytes in answers.split(0).map_while(Result::ok) {
                let message = serde_json::from_slice(&bytes).expect("the protocol speaks JSON");
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
        let mut browser = Self {
            process,
            commands,
            messages,
            session: None,
            count: 0,
            profile,
            errors: Vec::new(),
            requests: Vec::new(),
            loaded: false,
        };
        browser.attach();
        Some(browser)
    }

    fn attach(&mut self) {
        let target = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let wanted = json!({ "targetId": target["targetId"], "flatten": true });
        let session = self.call("Target.attachToTarget", wanted);
        self.session = session["sessionId"].as_str().map(str::to_owned);
        for domain in ["Page", "Runtime", "Log", "Network"] {
            self.call(&format!("{domain}.enable"), json!({}));
        }
    }

    /// Opens a local file with [`Browser::visit`].
    pub(crate) fn open(&mut self, file: &Path, scheme: Scheme) {
        self.visit(&format!("file://{}", file.display()), scheme);
    }

    /// Opens `url` with the colour scheme `scheme` and reduced motion, and waits for the page to load.
    pub(crate) fn visit(&mut self, url: &str, scheme: Scheme) {
        let value = match scheme {
            Scheme::Light => "light",
            Scheme::Dark => "dark",
        };
        let features = json!({ "features": [
            { "name": "prefers-color-scheme", "value": value },
            { "name": "prefers-reduced-motion", "value": "reduce" },
        ] });
        self.call("Emulation.setEmulatedMedia", features);
        self.loaded = false;
        self.call("Page.navigate", json!({ "url": url }));
        let deadline = Instant::now() + TIMEOUT;
        while !self.loaded {
            assert!(Instant::now() < deadline, "{url} did not load");
            self.receive(deadline);
        }
    }

    /// Resets the colour scheme, and withdraws the preference for reduced motion.
    pub(crate) fn allow_motion(&mut self) {
        let motion = json!({ "name": "prefers-reduced-motion", "value": "no-preference" });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [motion] }));
    }

    /// Sets the size of the viewport.
    pub(crate) fn resize(&mut self, width: u32, height: u32) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Waits until the script `condition` is true.
    #[track_caller]
    pub(crate) fn wait_for(&mut self, condition: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while self.evaluate(condition) != Value::Bool(true) {
            assert!(
                Instant::now() < deadline,
                "never true: {condition}; errors: {:?}",
                self.errors
            );
            // Wait for one animation frame instead of sleeping for a guessed time.
            self.evaluate("new Promise((done) => requestAnimationFrame(() => done(0)))");
        }
    }

    /// Evaluates `script` and returns the result.
    #[track_caller]
    pub(crate) fn evaluate(&mut self, script: &str) -> Value {
        let wanted = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let answer = self.call("Runtime.evaluate", wanted);
        assert!(answer["exceptionDetails"].is_null(), "{script}: {}", answer["exceptionDetails"]);
        answer["result"]["value"].clone()
    }

    /// Evaluates `script` and returns the result as a number.
    #[track_caller]
    pub(crate) fn number(&mut self, script: &str) -> f64 {
        let value = self.evaluate(script);
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        number.unwrap_or_else(|| panic!("{script} is {value}, not a number"))
    }

    /// Evaluates `script` and returns the result as a string.
    #[track_caller]
    pub(crate) fn text(&mut self, script: &str) -> String {
        let value = self.evaluate(script);
        value.as_str().unwrap_or_else(|| panic!("{script} is {value}, not a text")).to_owned()
    }

    /// Selects `value` in the drop-down list `id`.
    pub(crate) fn select(&mut self, id: &str, value: &str) {
        let list = format!("document.getElementById('{id}')");
        self.evaluate(&format!(
            "{list}.value = '{value}'; {list}.dispatchEvent(new Event('change'))"
        ));
    }

    /// Presses and releases a key.
    pub(crate) fn press(&mut self, key: &str, shift: bool) {
        let text = match key {
            "Enter" => "\r",
            one if one.chars().count() == 1 => one,
            _ => "",
        };
        let modifiers = if shift { 8 } else { 0 };
        let down = json!({ "type": "keyDown", "key": key, "text": text, "modifiers": modifiers });
        self.call("Input.dispatchKeyEvent", down);
        let up = json!({ "type": "keyUp", "key": key, "modifiers": modifiers });
        self.call("Input.dispatchKeyEvent", up);
    }

    /// Moves the mouse along `path` with its button down.
    pub(crate) fn drag(&mut self, path: &[(f64, f64)]) {
        let (first, last) = (path[0], path[path.len() - 1]);
        self.mouse("mouseMoved", first, 0);
        self.mouse("mousePressed", first, 1);
        for &place in path {
            self.mouse("mouseMoved", place, 1);
        }
        self.mouse("mouseReleased", last, 0);
    }

    fn mouse(&mut self, kind: &str, (x, y): (f64, f64), buttons: u8) {
        let button = if kind == "mouseMoved" && buttons == 0 { "none" } else { "left" };
        let clicks = u8::from(kind != "mouseMoved");
        self.call(
            "Input.dispatchMouseEvent",
            json!({ "type": kind, "x": x, "y": y, "button": button, "buttons": buttons,
                    "clickCount": clicks }),
        );
    }

    /// Scrolls the mouse wheel at the given position.
    pub(crate) fn wheel(&mut self, (x, y): (f64, f64), delta: f64) {
        let wheel = json!({ "type": "mouseWheel", "x": x, "y": y, "deltaX": 0, "deltaY": delta });
        self.call("Input.dispatchMouseEvent", wheel);
    }

    #[track_caller]
    fn call(&mut self, method: &str, params: Value) -> Value {
        self.count += 1;
        let id = self.count;
        let mut message = json!({ "id": id, "method": method, "params": params });
        if let Some(session) = &self.session {
            message["sessionId"] = json!(session);
        }
        self.commands.write_all(format!("{message}\0").as_bytes()).expect("Chromium listens");
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let heard = self.receive(deadline);
            if heard["id"] == json!(id) {
                assert!(heard["error"].is_null(), "{method}: {}", heard["error"]);
                return heard["result"].clone();
            }
        }
    }

    /// Receives the next message from the browser, and records page loads, errors and requests.
    #[track_caller]
    fn receive(&mut self, deadline: Instant) -> Value {
        let left = deadline.saturating_duration_since(Instant::now());
        let message = self.messages.recv_timeout(left).expect("Chromium answers in time");
        let params = &message["params"];
        match message["method"].as_str() {
            Some("Page.loadEventFired") => self.loaded = true,
            Some("Runtime.exceptionThrown") => {
                self.errors.push(params["exceptionDetails"].to_string());
            }
            Some("Runtime.consoleAPICalled")
                if ["error", "warning", "assert"].iter().any(|kind| params["type"] == **kind) =>
            {
                self.errors.push(params["args"].to_string());
            }
            Some("Log.entryAdded") => self.errors.push(params["entry"].to_string()),
            Some("Network.requestWillBeSent") => {
                let url = params["request"]["url"].as_str().unwrap_or_default();
                let is_page = params["type"] == "Document" && url.starts_with("file://");
                if !is_page && !url.starts_with("data:") {
                    self.requests.push(url.to_owned());
                }
            }
            _ => {}
        }
        message
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The shell has `exec`ed Chromium, so this kills the browser, and its child processes exit with it.
        self.process.kill();
        let _ = std::fs::remove_dir_all(&self.profile);
    }
}

/// Returns the directory for temporary test files.
pub(crate) fn scratch() -> PathBuf {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    std::fs::create_dir_all(&dir).expect("the target directory can be written");
    dir
}

/// Writes `html` to a temporary file and returns its path.
pub(crate) fn page(name: &str, html: &str) -> PathBuf {
    let file = scratch().join(name);
    std::fs::write(&file, html).expect("the target directory can be written");
    file
}
