//! Queries a node over HTTP with curl: as a load balancer does, or as a [`Caller`] of the API.

use std::io::{BufRead, BufReader};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fmt, iter, thread};

use anyhow::{Context, Result, ensure};
use farm_lab::{Lab, Place, shell};
use serde_json::{Value, json};

use crate::farm::LIMIT;

/// The port of every node's HTTP server.
pub const HTTP_PORT: u16 = 9010;
/// What curl adds behind the body.
const BEHIND: &str = "\n%{http_code} %{content_type}";
/// A node that has rebooted resets a waiting request only when a probe arrives. By default curl sends the first one at [`LIMIT`].
/// Nine unanswered probes take longer than that, so they end no request early.
const KEEPALIVE: [&str; 2] = ["--keepalive-time", "10"];

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Its status code.
    pub code: u16,
    /// Its type, with parameters.
    pub kind: String,
    /// Its text.
    pub body: String,
}

/// Asks `ip`, as `from` reaches it, for `path`.
///
/// # Errors
/// There is no answer within a few seconds.
pub fn ask(lab: &Lab, from: Place, ip: IpAddr, path: &str) -> Result<Answer> {
    let host = match ip {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    };
    let url = format!("http://{host}:{HTTP_PORT}{path}");
    let said =
        shell::run(lab.command(from, "curl")?.args(["-s", "-S", "-g", "-m", "3", "-w", BEHIND, &url]))?;
    let (body, end) = said.rsplit_once('\n').context("a status behind the body")?;
    let (code, kind) = end.split_once(' ').context("code and type")?;
    Ok(Answer { code: code.parse()?, kind: kind.trim().into(), body: body.into() })
}

/// Asks `node` on itself, which nothing on the network can keep from it.
///
/// # Errors
/// It does not answer.
pub fn ask_itself(lab: &Lab, node: Place, path: &str) -> Result<Answer> {
    ask(lab, node, IpAddr::from([127, 0, 0, 1]), path)
}

/// What a load balancer knows of a module on `node`.
///
/// # Errors
/// The node does not answer.
pub fn ready(lab: &Lab, node: Place, module: &str) -> Result<Answer> {
    ask_itself(lab, node, &format!("/var/modules/{module}/ready.txt"))
}

/// Waits until `node` is (not) to be given clients of the module, and returns what it says.
///
/// # Errors
/// The answer does not change in time.
pub fn await_ready(lab: &Lab, node: Place, module: &str, wanted: bool) -> Result<Answer> {
    let code = if wanted { 200 } else { 404 };
    let what = format!("{node} answers {code} for {module}");
    shell::await_value(&what, LIMIT, || Ok(Some(ready(lab, node, module)?).filter(|a| a.code == code)))
}

/// A script or a user on the client machine. It trusts only the farm's authority.
#[derive(Clone)]
pub struct Caller<'a> {
    lab: &'a Lab,
    base: String,
    authority: PathBuf,
    headers: Vec<String>,
    timeout: Duration,
}

impl<'a> Caller<'a> {
    /// An anonymous caller of `node` over HTTPS.
    ///
    /// # Errors
    /// The node gets no certificate from the farm's authority.
    pub fn new(lab: &'a Lab, node: Place) -> Result<Self> {
        let base = format!("https://{}:{HTTP_PORT}", node.address());
        let caller = Self { lab, base, authority: lab.authority(node)?, headers: Vec::new(), timeout: LIMIT };
        shell::await_value("the node has its certificate", LIMIT, || {
            Ok(caller.send("GET", "/healthz", b"").ok())
        })?;
        Ok(caller)
    }

    /// The same caller without TLS.
    #[must_use]
    pub fn plain(&self) -> Self {
        Self { base: self.base.replace("https:", "http:"), ..self.clone() }
    }

    /// The same caller, which gives up on a request after `timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// The same caller with one more header.
    #[must_use]
    pub fn with_header(&self, name: &str, value: &str) -> Self {
        let mut caller = self.clone();
        caller.headers.push(format!("{name}: {value}"));
        caller
    }

    /// The same caller with an API token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        self.with_header("Authorization", &format!("Bearer {token}"))
    }

    /// The same caller with the cookie that `reply` sets.
    #[must_use]
    pub fn with_cookie_of(&self, reply: &Reply) -> Self {
        self.with_header("Cookie", reply.header("set-cookie").split(';').next().unwrap_or_default())
    }

    /// The same caller, logged in.
    ///
    /// # Errors
    /// The login fails.
    pub fn log_in(&self, name: &str, password: &str) -> Result<Self> {
        let reply = self.api("POST", "/login", &json!({ "name": name, "password": password }))?;
        reply.json(200).map(|_| self.with_cookie_of(&reply))
    }

    /// Reads a path below `/api/v1`.
    ///
    /// # Errors
    /// The status is not 200.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.api("GET", path, &Value::Null)?.json(200)
    }

    /// Calls a path below `/api/v1`. `null` and `{}` mean no body.
    ///
    /// # Errors
    /// There is no complete response.
    pub fn api(&self, method: &str, path: &str, body: &Value) -> Result<Reply> {
        let path = format!("/api/v1{path}");
        if body.is_null() || *body == json!({}) {
            return self.send(method, &path, b"");
        }
        self.with_header("Content-Type", "application/json").send(method, &path, body.to_string().as_bytes())
    }

    /// Sends any request. By default, curl declares a body as a form.
    ///
    /// # Errors
    /// There is no complete response.
    pub fn send(&self, method: &str, path: &str, body: &[u8]) -> Result<Reply> {
        let (upload, head) = (tempfile::NamedTempFile::new()?, tempfile::NamedTempFile::new()?);
        let mut curl = self.curl(path)?;
        curl.args(["-X", method]).args((method == "HEAD").then_some("--head")).arg("-D").arg(head.path());
        if !body.is_empty() {
            std::fs::write(&upload, body)?;
            curl.args(["--data-binary", &format!("@{}", upload.path().display())]);
        }
        let output = curl.args(["-w", "%{stderr}%{http_code}"]).output()?;
        let (request, said) = (format!("{method} {}{path}", self.base), String::from_utf8(output.stderr)?);
        ensure!(output.status.success(), "{request}: {said}");
        Ok(Reply {
            request,
            status: said.parse()?,
            head: std::fs::read_to_string(head)?,
            body: output.stdout,
        })
    }

    /// Opens a stream.
    ///
    /// # Errors
    /// curl does not start.
    pub fn follow(&self, path: &str) -> Result<Followed> {
        // The stream has no time limit, because each wait for it has one.
        let mut curl =
            self.curl(path)?.args(["--no-buffer", "--fail", "-m", "0"]).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(curl.stdout.take().context("the output of curl")?);
        // Read all the time, as a browser does: the node closes a connection whose window stays full.
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Followed { curl, lines })
    }

    /// Requests every path of a curl glob such as `/{a,b}` over one connection, `rate` a second. Returns the status codes;
    /// 0 stands for no answer.
    ///
    /// # Errors
    /// curl cannot be started.
    pub fn browse(&self, glob: &str, rate: u32) -> Result<Vec<u16>> {
        let mut curl = self.curl(glob)?;
        curl.args(["--no-globoff", "--no-show-error", "--fail-early", "--rate", &format!("{rate}/s")]);
        let output = curl.args(["-w", "%{stderr}%{http_code}\n"]).stdout(Stdio::null()).output()?;
        String::from_utf8(output.stderr)?.lines().map(|code| code.parse().context(code.to_owned())).collect()
    }

    fn curl(&self, path: &str) -> Result<Command> {
        let mut curl = self.lab.command(Place::Client, "curl")?;
        curl.args(["-sSg", "-m", &self.timeout.as_secs_f64().to_string(), "--cacert"]).arg(&self.authority);
        curl.args(KEEPALIVE);
        curl.args(self.headers.iter().flat_map(|header| ["-H", header])).arg(format!("{}{path}", self.base));
        Ok(curl)
    }
}

/// The response to a [`Caller`].
pub struct Reply {
    request: String,
    head: String,
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

impl Reply {
    /// The header with this lower-case name; empty if there is none.
    #[must_use]
    pub fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The code of a problem; empty for other responses.
    #[must_use]
    pub fn code(&self) -> String {
        self.json(self.status).unwrap_or_default()["code"].as_str().unwrap_or_default().to_owned()
    }

    /// The body as JSON.
    ///
    /// # Errors
    /// The response has another status, or is not JSON.
    pub fn json(&self, status: u16) -> Result<Value> {
        ensure!(self.status == status, "expected {status} for {self}");
        serde_json::from_slice(&self.body).with_context(|| self.to_string())
    }

    /// Expects a problem.
    ///
    /// # Errors
    /// The response has another status or code.
    pub fn problem(&self, status: u16, code: &str) -> Result<()> {
        ensure!(self.json(status)?["code"] == code, "expected {code} for {self}");
        Ok(())
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}{:.2000}", self.request, self.head, self.text())
    }
}

/// An open stream. It is closed with the value.
pub struct Followed {
    curl: Child,
    lines: mpsc::Receiver<String>,
}

impl Followed {
    /// The lines that arrive within [`LIMIT`] from now.
    fn next_lines(&mut self) -> impl Iterator<Item = String> {
        let deadline = Instant::now() + LIMIT;
        iter::from_fn(move || self.lines.recv_timeout(deadline.checked_duration_since(Instant::now())?).ok())
    }

    /// The next line that contains `text`.
    ///
    /// # Errors
    /// The stream ends first.
    pub fn await_line(&mut self, text: &str) -> Result<String> {
        let found = self.next_lines().find(|line| line.contains(text));
        found.with_context(|| format!("the stream ended or timed out without {text:?}"))
    }

    /// Waits until the node ends the stream.
    ///
    /// # Errors
    /// It does not.
    pub fn await_end(mut self) -> Result<()> {
        let began = Instant::now();
        self.next_lines().for_each(drop);
        ensure!(began.elapsed() < LIMIT, "the node did not end the stream");
        let status = self.curl.wait()?;
        ensure!(status.success(), "the stream broke: curl ended with {status}");
        Ok(())
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.curl.kill();
        let _ = self.curl.wait();
    }
}
