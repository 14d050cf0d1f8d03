//! Test harness: a headless browser with one page, driven through Chromium's debugging pipe.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{command, is_root, wait_for};

/// Ends each message of the pipe.
const END: u8 = 0;
/// JavaScript: functions for the expressions of tests.
const HELPERS: &str = "var $ = id => document.getElementById(id);
    var isLive = () => $('observer').innerText !== '' && !document.body.classList.contains('lost');";

pub(crate) struct Browser {
    child: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
    /// The page's debugging session.
    session: Option<String>,
    last_id: u64,
    _profile: TempDir,
}

impl Browser {
    /// Opens a page. Its width is that of a small laptop.
    pub(crate) fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut shell = command("sh");
        // Chromium reads requests from descriptor 3, and writes answers to 4.
        shell.args(["-c", "exec chromium \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1", "sh"]);
        shell.args(["--headless", "--remote-debugging-pipe", "--disable-gpu", "--disable-quic", "--no-first-run"]);
        shell.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
        shell.arg(if is_root() { "--no-sandbox" } else { "--disable-extensions" });
        shell.arg(format!("--user-data-dir={}", profile.path().display()));
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (requests, answers) = (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
        let mut browser = Self { child, requests, answers, session: None, last_id: 0, _profile: profile };
        let target = browser.call("Target.createTarget", &json!({"url": "about:blank"}));
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", &attach)["sessionId"].as_str().unwrap().to_owned();
        browser.session = Some(session);
        browser.call("Page.enable", &json!({}));
        browser.call("Page.addScriptToEvaluateOnNewDocument", &json!({"source": HELPERS}));
        browser.set_width(1000);
        browser.load(url);
        browser
    }

    /// Replaces the page, also by the same address. Later calls reach the new page. After `location.reload()`, a call can reach the
    /// old page, or fail between the two.
    pub(crate) fn load(&mut self, url: &str) {
        self.call("Page.navigate", &json!({"url": url}));
    }

    pub(crate) fn set_width(&mut self, width: u32) {
        let size = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 700});
        self.call("Emulation.setDeviceMetricsOverride", &size);
    }

    /// Presses and releases a key, such as `Tab`.
    pub(crate) fn press(&mut self, key: &str, code: u32, text: &str) {
        for kind in ["keyDown", "keyUp"] {
            let text = if kind == "keyDown" { text } else { "" };
            let event = json!({"type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code, "text": text});
            self.call("Input.dispatchKeyEvent", &event);
        }
    }

    /// The value of a JavaScript expression in the page.
    pub(crate) fn eval(&mut self, expression: &str) -> Value {
        let request = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let answer = self.call("Runtime.evaluate", &request);
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].clone()
    }

    /// Waits until a JavaScript expression is true.
    pub(crate) fn wait_until(&mut self, expression: &str) {
        wait_for(&format!("the page to fulfil {expression}"), || {
            // Before the page is loaded, its elements are missing.
            if self.eval(&format!("(() => {{ try {{ return Boolean({expression}); }} catch {{ return false; }} }})()"))
                == true
            {
                Ok(())
            } else {
                Err(self.eval("document.body?.innerText ?? ''").to_string())
            }
        });
    }

    fn call(&mut self, method: &str, params: &Value) -> Value {
        self.last_id += 1;
        let mut request = json!({"id": self.last_id, "method": method, "params": params});
        if let Some(session) = &self.session {
            request["sessionId"] = session.as_str().into();
        }
        self.requests.write_all(request.to_string().as_bytes()).unwrap();
        self.requests.write_all(&[END]).unwrap();
        loop {
            let mut message = Vec::new();
            self.answers.read_until(END, &mut message).unwrap();
            assert_eq!(message.pop(), Some(END), "the browser has ended during {method}");
            // The others are events.
            let mut message: Value = serde_json::from_slice(&message).unwrap();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
