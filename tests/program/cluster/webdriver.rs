//! One Chromium, driven through ChromeDriver.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use libtest_mimic::Failed;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};

use crate::bed::{Outcome, PATIENCE, fail, until};
use crate::clean_env;

/// WebDriver's codes of keys. Control stays down up to the end of a text.
pub(crate) const ENTER: char = '\u{e007}';
pub(crate) const CONTROL: char = '\u{e009}';
pub(crate) const ESCAPE: char = '\u{e00c}';

/// A program that ends with this value, together with its children.
pub(crate) struct Server(Child);

impl Server {
    /// Starts a program, and returns the rest of its first line that begins with `start`.
    pub(crate) fn start(mut command: Command, start: &str) -> Result<(Self, String), Failed> {
        let child = command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn();
        let mut server =
            Self(child.map_err(|e| format!("{command:?}: {e}: `bash tests/run` installs the program"))?);
        let lines = BufReader::new(server.0.stdout.as_mut().ok_or("no output")?).lines();
        let found =
            (lines.map_while(Result::ok)).find_map(|line| line.strip_prefix(start).map(str::to_owned));
        Ok((
            server,
            found.ok_or_else(|| format!("{command:?} did not print {start}"))?,
        ))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// A browser with one tab, in the network namespace of the thread that uses it.
pub(crate) struct Browser {
    _driver: Server,
    runtime: tokio::runtime::Runtime,
    port: u16,
    session: String,
}

impl Browser {
    /// Starts a browser whose files are in `home`.
    pub(crate) fn start(home: &Path) -> Result<Self, Failed> {
        std::fs::create_dir_all(home)?;
        let mut command = clean_env::command("chromedriver");
        command.arg("--port=0").env("HOME", home);
        let (driver, port) = Server::start(command, "ChromeDriver was started successfully on port ")?;
        let mut browser = Self {
            _driver: driver,
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            port: port.trim_end_matches('.').parse()?,
            session: String::new(),
        };
        let profile = format!("--user-data-dir={}", home.join("profile").display());
        let args = [
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--window-size=1280,800",
            &profile,
        ];
        let wanted = json!({"acceptInsecureCerts": true, "goog:chromeOptions": {"args": args}, "goog:loggingPrefs": {"browser": "SEVERE"}});
        let made = browser.post("", json!({"capabilities": {"alwaysMatch": wanted}}))?;
        browser.session = format!("/{}", made["sessionId"].as_str().ok_or("no session")?);
        Ok(browser)
    }

    /// Sends a command of the session, and returns its value.
    pub(crate) fn post(&self, path: &str, body: Value) -> Result<Value, Failed> {
        let request = hyper::Request::post(format!("/session{}{path}", self.session))
            .header("host", "localhost")
            .body(body.to_string())?;
        let (is_ok, answer) = self.runtime.block_on(async {
            let stream = tokio::net::TcpStream::connect(("127.0.0.1", self.port)).await?;
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            let response = tokio::time::timeout(2 * PATIENCE, sender.send_request(request)).await??;
            Ok::<_, Failed>((
                response.status().is_success(),
                response.collect().await?.to_bytes(),
            ))
        })?;
        let value = serde_json::from_slice::<Value>(&answer)?["value"].take();
        if is_ok {
            Ok(value)
        } else {
            fail(format!("{path} {body}: {}", value["message"]))
        }
    }

    pub(crate) fn open(&self, url: &str) -> Outcome {
        self.post("/url", json!({"url": url})).map(drop)
    }

    /// Returns the value of an expression in the page. `$` finds an element, and `text` the text of one.
    pub(crate) fn value(&self, expression: &str) -> Result<Value, Failed> {
        let helpers = "const $ = (s) => document.querySelector(s), text = (s) => $(s)?.innerText ?? '';";
        let script = format!("{helpers} return ({expression});");
        self.post("/execute/sync", json!({"script": script, "args": []}))
    }

    /// Waits until an expression is true. An error counts as false, because the page may be loading.
    pub(crate) fn wait(&self, expression: &str) -> Outcome {
        let shown = || self.value("location.href + '\\n' + text('body').slice(-3000)");
        let is_true = || self.value(&format!("Boolean({expression})"));
        until(expression, PATIENCE, || {
            Ok(is_true()
                .ok()
                .filter(|value| *value == true)
                .map(drop)
                .ok_or_else(String::new))
        })
        .map(drop)
        .or_else(|_| {
            fail(format!(
                "never true: {expression} ({:?}), in {:?}\n{:?}",
                is_true(),
                shown(),
                self.errors()
            ))
        })
    }

    /// Waits until an element shows a text.
    pub(crate) fn shows(&self, selector: &str, part: &str) -> Outcome {
        self.wait(&format!("text({}).includes({})", json!(selector), json!(part)))
    }

    fn on_element(&self, selector: &str, action: &str, body: Value) -> Outcome {
        self.wait(&format!(
            "$({}) && document.readyState == 'complete'",
            json!(selector)
        ))?;
        let found = self.post("/element", json!({"using": "css selector", "value": selector}))?;
        let id = found["element-6066-11e4-a52e-4f735466cecf"]
            .as_str()
            .ok_or("no element")?;
        self.post(&format!("/element/{id}/{action}"), body).map(drop)
    }

    pub(crate) fn click(&self, selector: &str) -> Outcome {
        self.on_element(selector, "click", json!({}))
    }

    /// Presses keys in an element. A field for files takes a path.
    pub(crate) fn press(&self, selector: &str, keys: &str) -> Outcome {
        self.on_element(selector, "value", json!({"text": keys}))
    }

    /// Replaces the text of a field.
    pub(crate) fn fill(&self, selector: &str, text: &str) -> Outcome {
        self.on_element(selector, "clear", json!({}))?;
        self.press(selector, text)
    }

    /// Saves a picture of the whole page, if `CONSOLE_PICTURES` names a folder.
    pub(crate) fn picture(&self, name: &str) -> Outcome {
        let Some(folder) = std::env::var_os("CONSOLE_PICTURES") else {
            return Ok(());
        };
        let command = json!({"cmd": "Page.captureScreenshot", "params": {"captureBeyondViewport": true}});
        let answer = self.post("/goog/cdp/execute", command)?;
        let png = BASE64_STANDARD.decode(answer["data"].as_str().ok_or("no picture")?)?;
        std::fs::create_dir_all(&folder)?;
        Ok(std::fs::write(
            Path::new(&folder).join(format!("{name}.png")),
            png,
        )?)
    }

    /// Returns the errors of scripts and the violations of the content security policy since the last call. An answer with an error's
    /// status is none, unless it is for one of the console's own files.
    pub(crate) fn errors(&self) -> Result<Vec<String>, Failed> {
        let entries = self.post("/se/log", json!({"type": "browser"}))?;
        let entries = entries.as_array().into_iter().flatten();
        let texts = entries.map(|entry| (entry["source"] == "network", entry["message"].to_string()));
        let is_fault = |(is_network, text): &(bool, String)| {
            !is_network || text.contains("/assets/") && text.contains("status of")
        };
        Ok(texts.filter(is_fault).map(|(_, text)| text).collect())
    }
}
