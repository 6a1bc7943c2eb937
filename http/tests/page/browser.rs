//! Controls headless Chromium over a pipe. Each message of its DevTools protocol is JSON and ends with a zero
//! byte.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use serde_json::{Value, json};
use strandline_testkit::PATIENCE;
use tempfile::TempDir;

use crate::server::Running;

/// A browser that shows the page of a server.
pub(crate) struct Page {
    browser: Child,
    to: ChildStdin,
    from: Receiver<Value>,
    tab: Value,
    session: String,
    asked: u64,
    /// Messages from the browser that do not answer a call.
    events: Vec<Value>,
    _home: TempDir,
}

impl Page {
    /// Opens the page of a server.
    pub(crate) fn open(program: &Path, running: &Running) -> Self {
        let home = TempDir::new().unwrap();
        let mut browser = Command::new("sh")
            .args(["-c", "exec \"$@\" 3<&0 4>&1 >/dev/null 2>&1 </dev/null", "sh"])
            .arg(program)
            // Most containers do not support the sandbox. It is not needed, because the browser only shows
            // our own page.
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--no-first-run",
                "--disable-quic",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                "--remote-debugging-pipe",
            ])
            .arg(format!("--user-data-dir={}", home.path().join("profile").display()))
            .envs([("HOME", home.path()), ("TMPDIR", home.path()), ("XDG_CONFIG_HOME", home.path())])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, from) = channel();
        let mut output = BufReader::new(browser.stdout.take().unwrap());
        thread::spawn(move || {
            let mut message = Vec::new();
            while output.read_until(0, &mut message).is_ok_and(|read| read > 1) {
                message.pop();
                if sender.send(serde_json::from_slice(&message).unwrap()).is_err() {
                    break;
                }
                message.clear();
            }
        });
        let to = browser.stdin.take().unwrap();
        let mut page = Self {
            browser,
            to,
            from,
            tab: Value::Null,
            session: String::new(),
            asked: 0,
            events: Vec::new(),
            _home: home,
        };
        page.open_tab(&format!("http://{}/", running.address));
        page
    }

    /// Continues in a new tab, which does not have the token of the previous one.
    pub(crate) fn open_tab(&mut self, url: &str) {
        self.session.clear();
        // A browser opens only six connections to a server, and each tab keeps one busy.
        if !self.tab.is_null() {
            self.call("Target.closeTarget", &json!({"targetId": self.tab}));
        }
        let target = self.call("Target.createTarget", &json!({"url": "about:blank"}));
        self.tab = target["targetId"].clone();
        let attach = json!({"targetId": self.tab, "flatten": true});
        let session = self.call("Target.attachToTarget", &attach);
        self.session = session["sessionId"].as_str().unwrap().to_string();
        for domain in ["Page.enable", "Runtime.enable", "Log.enable"] {
            self.call(domain, &json!({}));
        }
        self.go_to(url);
    }

    /// Loads another document, and forgets the messages about the previous one.
    pub(crate) fn go_to(&mut self, url: &str) {
        self.events.clear();
        self.call("Page.navigate", &json!({"url": url}));
        self.wait_for_load();
    }

    /// Clicks on a control that loads another document.
    pub(crate) fn click_to_load(&mut self, selector: &str) {
        self.events.clear();
        self.click(selector);
        self.wait_for_load();
    }

    fn wait_for_load(&mut self) {
        while !self.events.iter().any(|event| event["method"] == "Page.loadEventFired") {
            let message = self.message();
            self.events.push(message);
        }
    }

    fn message(&self) -> Value {
        self.from.recv_timeout(PATIENCE).expect("the browser did not answer in time")
    }

    /// Calls a method of the DevTools protocol, and returns its result.
    pub(crate) fn call(&mut self, method: &str, params: &Value) -> Value {
        self.asked += 1;
        let mut message = json!({"id": self.asked, "method": method, "params": params});
        if !self.session.is_empty() {
            message["sessionId"] = self.session.as_str().into();
        }
        self.to.write_all(format!("{message}\0").as_bytes()).unwrap();
        loop {
            let mut answer = self.message();
            if answer["id"] == self.asked {
                assert!(answer.get("error").is_none(), "{method}: {answer}");
                return answer["result"].take();
            }
            self.events.push(answer);
        }
    }

    /// Returns the value of an expression. If it is a promise, waits for it.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let params = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let mut answer = self.call("Runtime.evaluate", &params);
        assert!(answer.get("exceptionDetails").is_none(), "{expression}: {answer}");
        answer["result"]["value"].take()
    }

    /// Waits until a condition on the document is true.
    pub(crate) fn wait_for(&mut self, condition: &str) {
        let waits = format!(
            "new Promise((resolve) => {{
               const look = () => {{ if ({condition}) {{ observer.disconnect(); resolve(true); }} }};
               const observer = new MutationObserver(look);
               const all = {{ subtree: true, childList: true, attributes: true, characterData: true }};
               observer.observe(document, all);
               look();
             }})"
        );
        assert_eq!(self.evaluate(&waits), true, "{condition}");
    }

    /// Returns the texts of all elements that match a selector.
    pub(crate) fn texts(&mut self, selector: &str) -> Vec<String> {
        let found =
            self.evaluate(&format!("[...document.querySelectorAll({selector:?})].map((e) => e.textContent)"));
        serde_json::from_value(found).unwrap()
    }

    /// Returns the texts of the elements that match a selector and are not hidden.
    pub(crate) fn visible(&mut self, selector: &str) -> Vec<String> {
        let found = self.evaluate(&format!(
            "[...document.querySelectorAll({selector:?})].filter((e) => e.checkVisibility()).map((e) => e.innerText)"
        ));
        serde_json::from_value(found).unwrap()
    }

    pub(crate) fn click(&mut self, selector: &str) {
        self.evaluate(&format!("document.querySelector({selector:?}).click()"));
    }

    /// Sets the value of a field.
    pub(crate) fn fill(&mut self, selector: &str, value: &str) {
        self.evaluate(&format!(
            "(() => {{ const field = document.querySelector({selector:?}); field.value = {value:?};
               field.dispatchEvent(new Event('change', {{ bubbles: true }})); }})()"
        ));
    }

    pub(crate) fn submit(&mut self, selector: &str) {
        self.evaluate(&format!("document.querySelector({selector:?}).requestSubmit()"));
    }

    pub(crate) fn set_width(&mut self, width: u32) {
        let window = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &window);
    }

    /// Waits until the page asks for a token, and enters it.
    pub(crate) fn enter_token(&mut self, token: &str) {
        self.wait_for("!document.getElementById('token').hidden");
        self.fill("#token-value", token);
        self.submit("#token");
    }

    /// Shows all events from the oldest one.
    pub(crate) fn show_all_events(&mut self) {
        self.fill("[name=begin]", "start");
        self.submit("#wanted");
    }

    /// Checks that no script failed, and that no file violated the security policy.
    pub(crate) fn check_errors(&mut self) {
        // Wait for an answer, because all earlier messages arrive before it.
        self.evaluate("0");
        for event in &self.events {
            let entry = &event["params"]["entry"];
            assert_ne!(event["method"], "Runtime.exceptionThrown", "{event}");
            assert!(entry["level"] != "error" || entry["source"] == "network", "{event}");
        }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        // Ask the browser to close, because its profile can only be deleted after all its processes have
        // ended.
        let asked = self.to.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        while asked.is_ok() && self.from.recv_timeout(PATIENCE).is_ok() {}
        _ = self.browser.kill();
        _ = self.browser.wait();
    }
}
