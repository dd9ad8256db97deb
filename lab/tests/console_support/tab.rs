//! Operates one browser tab as a user would.
//!
//! A selector is either a CSS selector or `text=WORDS`. The second form matches any button, link,
//! label or summary whose text contains the words. Every step waits until its element is available.

use std::{fs, path::Path};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::{Browser, comes_true};

use crate::need;

/// The path of the accessibility checker axe. Install it with `npm install --global --prefix
/// /usr/local axe-core`.
const AXE: &str = "/usr/local/lib/node_modules/axe-core/axe.min.js";
const DESK_WIDTH: u32 = 1100;
const PHONE_WIDTH: u32 = 390;
/// The maximum size of a page's HTML, in bytes. Styles and scripts are not included, and may take
/// as many bytes again.
const PAGE_BYTES_MAX: u64 = 40_000;

pub(crate) struct Tab {
    browser: Browser,
    context: Value,
    session: String,
}

/// Returns a JavaScript expression for the first visible and enabled element that matches
/// `selector`.
fn element(selector: &str) -> String {
    let (css, words) = match selector.strip_prefix("text=") {
        Some(words) => ("button, a, label, summary", words),
        None => (selector, ""),
    };
    format!(
        "(document.readyState == 'complete' && [...document.querySelectorAll({})].find(e => \
         e.checkVisibility() && !e.disabled && !e.closest('[inert], [aria-busy]') && \
         e.textContent.includes({})))",
        json!(css),
        json!(words)
    )
}

impl Tab {
    #[track_caller]
    pub(super) fn open(browser: &Browser, context: &Value, url: &str) -> Self {
        let blank = json!({ "url": "about:blank", "browserContextId": context });
        let created = browser.call(None, "Target.createTarget", blank).expect("a tab");
        let target = json!({ "targetId": created["targetId"], "flatten": true });
        let attached = browser.call(None, "Target.attachToTarget", target).expect("a session");
        let session = attached["sessionId"].as_str().expect("its name").to_owned();
        let tab = Self { browser: browser.clone(), context: context.clone(), session };
        tab.call("Runtime.enable", json!({}));
        tab.call("Log.enable", json!({}));
        tab.resize(DESK_WIDTH);
        tab.go(url);
        tab
    }

    /// Opens another tab in the same window. The new tab moves this tab to the background.
    #[track_caller]
    pub(crate) fn beside(&self, url: &str) -> Self {
        Self::open(&self.browser, &self.context, url)
    }

    /// Calls a method of the DevTools protocol.
    #[track_caller]
    pub(crate) fn call(&self, method: &str, parameters: Value) -> Value {
        self.browser.call(Some(&self.session), method, parameters).expect(method)
    }

    /// Loads a URL, and retries until the page and its files have arrived. Chromium cancels all
    /// requests when an address of its machine changes, as happens soon after the machine's start.
    #[track_caller]
    pub(crate) fn go(&self, url: &str) {
        let mut error = Value::Null;
        let loaded = comes_true(|| {
            error = self.call("Page.navigate", json!({ "url": url }))["errorText"].take();
            if error.is_null() {
                self.wait_until("document.readyState == 'complete'");
                error = self.lost_file();
            }
            error.is_null()
        });
        assert!(loaded, "{url}: {error}");
    }

    /// Returns the URL of a script or style sheet of the page that has got no reply, or null.
    pub(crate) fn lost_file(&self) -> Value {
        let find = "performance.getEntriesByType('resource').find(e => e.name.startsWith(origin) \
            && e.renderBlockingStatus == 'blocking' && !e.responseStatus)?.name";
        self.try_eval(find).unwrap_or_default()
    }

    fn try_eval(&self, script: &str) -> Result<Value, Value> {
        let parameters =
            json!({ "expression": script, "awaitPromise": true, "returnByValue": true });
        let mut done = self.browser.call(Some(&self.session), "Runtime.evaluate", parameters)?;
        match done.get("exceptionDetails") {
            Some(thrown) => Err(thrown.clone()),
            None => Ok(done["result"]["value"].take()),
        }
    }

    /// Evaluates a script and returns its value. If the value is a promise, returns the promise's
    /// result.
    #[track_caller]
    pub(crate) fn eval(&self, script: &str) -> Value {
        self.try_eval(script).expect("the script runs")
    }

    /// Returns all visible text of the page.
    pub(crate) fn text(&self) -> String {
        let text = self.try_eval("document.body.innerText").unwrap_or_default();
        text.as_str().unwrap_or_default().to_owned()
    }

    #[track_caller]
    pub(crate) fn wait_until(&self, script: &str) {
        let came = comes_true(|| self.try_eval(&format!("!!({script})")) == Ok(true.into()));
        assert!(came, "never true: {script}\n{:?}\n{}", self.browser.faults(), self.text());
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, selector: &str) {
        self.wait_until(&element(selector));
    }

    #[track_caller]
    pub(crate) fn wait_for_text(&self, words: &str) {
        self.wait_until(&format!("document.body.innerText.includes({})", json!(words)));
    }

    /// Waits until the page shows the given verdict. `protection` is a word that `Protection::word`
    /// returns, such as `protected`.
    #[track_caller]
    pub(crate) fn wait_for_verdict(&self, protection: &str) {
        self.wait_for(&format!("body:not(.lost) #verdict[data-protection={protection}]"));
    }

    #[track_caller]
    pub(crate) fn click(&self, selector: &str) {
        self.wait_until(&format!("(e => e && (e.focus(), e.click(), 1))({})", element(selector)));
    }

    /// Replaces the content of a field with `text`, or selects the option that has this value.
    #[track_caller]
    pub(crate) fn fill(&self, selector: &str, text: &str) {
        self.wait_until(&format!(
            "(e => e && (e.focus(), e.value = {}, ['input', 'change'].map(kind => \
             e.dispatchEvent(new Event(kind, {{ bubbles: true }})))))({})",
            json!(text),
            element(selector)
        ));
    }

    /// Returns the content of the file that a link points to.
    #[track_caller]
    pub(crate) fn download(&self, selector: &str) -> Vec<u8> {
        self.wait_for(selector);
        let link = element(selector);
        let file = self.eval(&format!("fetch({link}.href).then(a => a.bytes()).then(b => [...b])"));
        serde_json::from_value(file).expect("bytes")
    }

    /// Presses `Enter` or `Tab`.
    pub(crate) fn press(&self, key: &str) {
        let (code, text) = if key == "Enter" { (13, "\r") } else { (9, "") };
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Fills in the sign-in form on the current page, and waits for the page that follows.
    #[track_caller]
    pub(crate) fn sign_in(&self, name: &str, password: &str) {
        self.fill("[name=name]", name);
        self.fill("[name=password]", password);
        self.press("Enter");
        self.wait_for("#age");
    }

    /// Checks the current page at phone and desktop width. The page must load nothing from other
    /// origins, stay within the size limit, pass the accessibility checks, and not scroll
    /// horizontally.
    ///
    /// If `HAVRE_PICTURES` names a folder, saves two screenshots there: the light theme at desktop
    /// width and the dark theme at phone width.
    #[track_caller]
    pub(crate) fn inspect(&self, name: &str) {
        self.wait_until("document.readyState == 'complete'");
        for (width, dark, ending) in [(PHONE_WIDTH, true, "-phone"), (DESK_WIDTH, false, "")] {
            self.resize(width);
            self.eval(&format!("document.documentElement.classList.toggle('dark', {dark})"));
            self.save_screenshot(&format!("{name}{ending}"));
            let needed = self.eval("document.documentElement.scrollWidth");
            assert_eq!(needed, width, "{name} scrolls sideways");
            assert_eq!(self.accessibility_violations(), json!([]), "{name}{ending}");
        }
        let missed = "performance.getEntriesByType('resource').filter(e => \
            !e.name.startsWith(origin) || ['link', 'script', 'img'].includes(e.initiatorType) && \
            e.responseStatus != 200).map(e => e.name)";
        assert_eq!(self.eval(missed), json!([]), "{name}");
        let size = self.eval("performance.getEntriesByType('navigation')[0].decodedBodySize");
        assert!(size.as_u64() <= Some(PAGE_BYTES_MAX), "{name} has {size} bytes");
        assert_eq!(self.browser.faults(), [""; 0], "{name}");
    }

    /// Returns the violations of WCAG A and AA that axe finds.
    fn accessibility_violations(&self) -> Value {
        if !need::program_for_part(AXE) {
            return json!([]);
        }
        let axe = fs::read_to_string(AXE).expect("axe-core is readable");
        if self.eval("typeof axe") == "undefined" {
            self.eval(&(axe + ";0"));
        }
        self.eval(
            "axe.run({ runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa'], preload: false, \
             resultTypes: ['violations'] }).then(found => found.violations.map(one => \
             `${one.id}: ${one.nodes[0].html} ${one.nodes[0].failureSummary}`))",
        )
    }

    fn resize(&self, width: u32) {
        let size =
            json!({ "width": width, "height": 600, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    fn save_screenshot(&self, name: &str) {
        let Some(folder) = std::env::var_os("HAVRE_PICTURES") else { return };
        self.eval("scrollTo(0, 0)");
        let taken = self.call("Page.captureScreenshot", json!({ "captureBeyondViewport": true }));
        let png =
            BASE64_STANDARD.decode(taken["data"].as_str().expect("a screenshot")).expect("PNG");
        fs::create_dir_all(&folder).expect("a folder for screenshots");
        fs::write(Path::new(&folder).join(format!("{name}.png")), png)
            .expect("the screenshot is saved");
    }
}

impl Drop for Tab {
    fn drop(&mut self) {
        // The browser may have exited already.
        let _ = self.browser.call(Some(&self.session), "Page.close", json!({}));
    }
}
