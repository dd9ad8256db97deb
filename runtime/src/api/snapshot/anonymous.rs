//! Anonymises a support snapshot by replacing names and addresses with placeholders.
//!
//! Each name or address gets the same placeholder everywhere, so a reader can follow what happened
//! between two nodes but cannot identify the site.

use std::{collections::BTreeMap, net::IpAddr, path::Path, sync::LazyLock};

use regex::Regex;

use crate::{api::NodeDescription, network::cluster::ClusterMembership};

static MAC: LazyLock<Regex> =
    LazyLock::new(|| expression(r"\b[0-9A-Fa-f]{2}(?:[:-][0-9A-Fa-f]{2}){5}\b"));
static V4: LazyLock<Regex> = LazyLock::new(|| expression(r"\b\d{1,3}(?:\.\d{1,3}){3}\b"));
static V6: LazyLock<Regex> =
    LazyLock::new(|| expression(r"[0-9A-Fa-f]{0,4}(?::[0-9A-Fa-f]{0,4}){2,7}"));
static MAIL: LazyLock<Regex> = LazyLock::new(|| expression(r"\b[\w.+-]+@[\w-]+(?:\.[\w-]+)+\b"));

fn expression(text: &str) -> Regex {
    // Unicode support is not needed, because addresses and host names are ASCII.
    Regex::new(&format!("(?-u){text}")).expect("the expression is constant")
}

/// Replaces the names and addresses that identify a site.
#[derive(Debug, Default)]
pub struct Replacer {
    /// The names to replace, longest first, each with its placeholder.
    names: Vec<(Regex, String)>,
    known: BTreeMap<(&'static str, String), String>,
    counts: BTreeMap<&'static str, usize>,
}

impl Replacer {
    /// Creates a replacer for the node names of this cluster, this machine's host name, and all
    /// addresses.
    pub fn of(state_dir: &Path) -> Self {
        let mut names: Vec<(String, String)> = Vec::new();
        if let Ok(membership) = ClusterMembership::load(state_dir) {
            let nodes = membership.node_names().iter();
            names.extend(nodes.zip(1..).map(|(name, at)| (name.clone(), format!("anon-node{at}"))));
        }
        let host = NodeDescription::own().host;
        // Windows reports the host name in upper case, but people usually write it in lower case.
        names.extend([host.to_lowercase(), host].map(|host| (host, "anon-host".to_owned())));
        Self::with_names(names)
    }

    /// Creates a replacer for the given names and for all addresses.
    pub fn with_names(mut names: Vec<(String, String)>) -> Self {
        names.retain(|(name, _)| !name.is_empty());
        names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        let whole = |(name, placeholder): (String, String)| {
            (expression(&format!(r"\b{}\b", regex::escape(&name))), placeholder)
        };
        Self { names: names.into_iter().map(whole).collect(), ..Self::default() }
    }

    /// Anonymises the names and contents of `files`. Files that are not UTF-8 text are dropped.
    pub fn replace(mut self, files: BTreeMap<String, Vec<u8>>) -> BTreeMap<String, Vec<u8>> {
        let texts = files.into_iter().filter_map(|(name, content)| {
            let content = String::from_utf8(content).ok()?;
            Some((self.in_text(&name), self.in_text(&content).into_bytes()))
        });
        texts.collect()
    }

    /// Anonymises one text.
    pub fn in_text(&mut self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, placeholder) in &self.names {
            text = name.replace_all(&text, placeholder.as_str()).into_owned();
        }
        text = self.each(&MAIL, "mail", &text, |_| true);
        text = self.each(&MAC, "mac", &text, |_| true);
        let is_address = |word: &str| {
            word.parse::<IpAddr>().is_ok_and(|ip| !ip.is_unspecified() && !ip.is_loopback())
        };
        text = self.each(&V4, "ip", &text, is_address);
        self.each(&V6, "ip", &text, is_address)
    }

    fn each(
        &mut self,
        pattern: &Regex,
        kind: &'static str,
        text: &str,
        should_replace: impl Fn(&str) -> bool,
    ) -> String {
        let replaced = pattern.replace_all(text, |found: &regex::Captures<'_>| {
            let word = &found[0];
            if should_replace(word) { self.placeholder(kind, word) } else { word.to_owned() }
        });
        replaced.into_owned()
    }

    /// Returns the placeholder for `word`, which is the same on every call.
    fn placeholder(&mut self, kind: &'static str, word: &str) -> String {
        let key = (kind, word.to_ascii_lowercase());
        if let Some(placeholder) = self.known.get(&key) {
            return placeholder.clone();
        }
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        let placeholder = format!("anon-{kind}{count}");
        self.known.insert(key, placeholder.clone());
        placeholder
    }
}
