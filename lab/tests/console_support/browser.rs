//! Controls a headless Chromium through its debugging pipe. Each message is a JSON text followed by
//! a zero byte.
//!
//! Source: Chrome DevTools Protocol.

use std::{
    cell::RefCell,
    io::{BufRead, BufReader, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    rc::Rc,
    sync::mpsc,
};

use havre_lab::machines::cluster::Cluster;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};

use super::{LIMIT, Tab};

/// The command that starts Chromium, which expects the pipe on descriptors 3 and 4. The sandbox is
/// disabled, because the laboratory needs root and Chromium's sandbox does not work for root.
/// Without `--allow-pre-commit-input`, a key that is pressed before a page's first frame is lost.
const START: &str = "exec chromium --headless --no-sandbox --remote-debugging-pipe --disable-gpu \
    --disable-quic --no-first-run --disable-background-networking --disable-component-update \
    --disable-sync --disable-extensions --no-proxy-server --no-startup-window --hide-scrollbars \
    --disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,PreloadTopChromeWebUI,InitialWebUI \
    --allow-pre-commit-input \
    --lang=en-GB --user-data-dir=\"$HOME/profile\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1";

#[derive(Clone)]
pub(crate) struct Browser(Rc<RefCell<Process>>);

struct Process {
    child: Child,
    messages: mpsc::Receiver<Value>,
    calls: u64,
    /// The JavaScript errors and Content Security Policy violations of all tabs.
    faults: Vec<String>,
    _home: tempfile::TempDir,
}

impl Browser {
    /// Starts a browser that accepts any certificate.
    pub(crate) fn start(cluster: &mut Cluster) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        Self::start_in(cluster, home, &["--ignore-certificate-errors"])
    }

    /// Starts a browser on the machine `desk`. Adds that machine to the laboratory if it is
    /// missing.
    pub(crate) fn start_in(cluster: &mut Cluster, home: tempfile::TempDir, flags: &[&str]) -> Self {
        let desk = cluster.machine_named("desk");
        let desk =
            desk.unwrap_or_else(|| cluster.lab_mut().add_machine("desk", &[]).expect("adds"));
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh"]).args(flags).process_group(0);
        command.env("HOME", home.path()).env("TMPDIR", home.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = cluster.lab().machine(desk).in_network(|| command.spawn()).expect("starts");
        let (sender, messages) = mpsc::channel();
        let texts = BufReader::new(child.stdout.take().expect("piped")).split(0);
        std::thread::spawn(move || {
            let mut all = texts.map_while(|text| serde_json::from_slice(&text.ok()?).ok());
            all.try_for_each(|message| sender.send(message))
        });
        let process = Process { child, messages, calls: 0, faults: Vec::new(), _home: home };
        Self(Rc::new(RefCell::new(process)))
    }

    /// Opens a page in a new window that shares no cookies with other windows.
    #[track_caller]
    pub(crate) fn window(&self, url: &str) -> Tab {
        let created = self.call(None, "Target.createBrowserContext", json!({})).expect("a context");
        Tab::open(self, &created["browserContextId"], url)
    }

    pub(super) fn call(
        &self,
        tab: Option<&str>,
        method: &str,
        parameters: Value,
    ) -> Result<Value, Value> {
        let process = &mut *self.0.borrow_mut();
        process.calls += 1;
        let mut call = json!({ "id": process.calls, "method": method, "params": parameters });
        if let Some(tab) = tab {
            call["sessionId"] = tab.into();
        }
        let pipe = process.child.stdin.as_mut().expect("piped");
        pipe.write_all(format!("{call}\0").as_bytes()).map_err(|error| error.to_string())?;
        loop {
            let mut message = process.messages.recv_timeout(LIMIT).map_err(|e| e.to_string())?;
            if message["id"] == process.calls {
                return message.get_mut("result").map(Value::take).ok_or(message);
            }
            let logged = message["params"]["entry"]["text"].as_str().unwrap_or_default();
            if message["method"] == "Runtime.exceptionThrown" || logged.contains("Security Policy")
            {
                process.faults.push(message["params"].to_string());
            }
        }
    }

    pub(super) fn faults(&self) -> Vec<String> {
        self.0.borrow().faults.clone()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The browser may have exited already.
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
    }
}
