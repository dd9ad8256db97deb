//! Checks that large, pathological files do not take too long to parse.
//!
//! Each *shape* of file consists of one fragment, repeated. On these files a quadratic parser takes
//! minutes, and a linear parser takes well under a second in a release build. The time limit lies
//! between the two.

use super::*;
use crate::{
    config::{difference::changes, error::DIAGNOSTICS_MAX, expanded, names, script},
    rules,
};

/// The size of the test files. The largest file that the parser accepts is four times as large.
const TEXT_BYTES: usize = 256 << 10;
/// The time limit for one file. It allows for a debug build on a busy machine.
const LIMIT_S: u64 = 20;

/// Returns `before`, then `piece` repeated until the file has reached its size, then `after`.
fn filled(before: &str, piece: impl Fn(usize) -> String, after: &str) -> String {
    let mut text = before.to_owned();
    for number in 0.. {
        let piece = piece(number);
        if text.len() + piece.len() + after.len() > TEXT_BYTES {
            break;
        }
        text += &piece;
    }
    text + after
}

/// Passes the text to every parser, and panics if that takes too long.
#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the test measures real time"
)]
fn bounded(shape: &str, text: &str) {
    let begun = std::time::Instant::now();
    let environment = BTreeMap::from([("SAFEMODULE".to_owned(), "m".to_owned())]);
    let found = match parse(text) {
        Ok(parsed) => parsed.notices,
        Err(errors) => errors.0,
    };
    assert!(found.len() <= DIAGNOSTICS_MAX + 1, "{shape}: {} findings", found.len());
    let message_bytes: usize = found.iter().map(|one| one.message.len() + one.remedy.len()).sum();
    assert!(message_bytes < 400 * 1024, "{shape}: {message_bytes} bytes of diagnostics");
    let _ = cluster::parse(Path::new("c.xml"), text);
    let _ = changes(text, text, &environment);
    let copy = expanded(text, &names(text, &environment));
    assert!(copy.len() <= 32 * TEXT_BYTES, "{shape}: {} bytes of copy", copy.len());
    let _ = script::check(Path::new("s"), text);
    let _ = rules::parse(text);
    let elapsed = begun.elapsed();
    assert!(elapsed.as_secs() < LIMIT_S, "{shape}: {elapsed:?}");
}

/// Tests a file in which `piece` is repeated inside the `<service>` of a mirror.
fn inside(shape: &str, before: &str, piece: impl Fn(usize) -> String, after: &str) {
    let head = "<safe><service mode=\"mirror\"><heart><heartbeat name=\"default\"/></heart>";
    let (before, after) = (format!("{head}{before}"), format!("{after}<user/></service></safe>"));
    bounded(shape, &filled(&before, piece, &after));
}

/// Tests a file that consists only of repetitions of `piece`.
fn anywhere(shape: &str, piece: &'static str) {
    bounded(shape, &filled("", |_| piece.to_owned(), ""));
}

#[test]
fn meaningless_characters_are_parsed_in_linear_time() {
    for piece in ["<", ">", "\"", "'", "=", "&", "%", "%a%", "<a", "</a>", "<a>", "<a/>", "é"] {
        anywhere(piece, piece);
    }
    for piece in ["<!--", "<![CDATA[]]>", "<?", "<a x='", "<a x=\"1", "@", "!", "(", "a.", "”"] {
        anywhere(piece, piece);
    }
}

#[test]
fn malformed_attributes_in_one_tag_are_parsed_in_linear_time() {
    for piece in ["\"\"", "x=\"\"1\"", "x=”1” ", "x=\"1\" ", "x=\"1”", "x='", "x ", "x=1 ", "= "]
    {
        bounded(piece, &filled("<safe ", |_| piece.to_owned(), "/>"));
        bounded(piece, &filled("<safe ", |number| piece.replace('x', &format!("x{number}")), ""));
    }
}

#[test]
fn too_many_elements_are_refused_in_linear_time() {
    inside("unknown elements", "", |n| format!("<x{n}/>"), "");
    inside("unknown attributes", "<rfs>", |n| format!("<replicated d{n}=\"/{n}\"/>"), "</rfs>");
    inside("checks", "<check>", |_| "<check/>".to_owned(), "</check>");
    inside("directories", "<rfs>", |n| format!("<replicated dir=\"/d/{n}\"/>"), "</rfs>");
    inside("one directory", "<rfs>", |_| "<replicated dir=\"/d\"/>".to_owned(), "</rfs>");
    inside("processes", "<errd>", |n| format!("<proc name=\"p{n}\" class=\"prim\"/>"), "</errd>");
    let tcp = |n| format!("<tcp ident=\"t{n}\" when=\"prim\"><to addr=\"h\" port=\"1\"/></tcp>");
    inside("checkers", "<check>", tcp, "</check>");
    let addr =
        |n| format!("<virtual_addr addr=\"10.{}.{}.{}\"/>", n / 65536, n / 256 % 256, n % 256);
    let around = "<vip><interface_list><interface><real_interface>";
    inside("addresses", around, addr, "</real_interface></interface></interface_list></vip>");
    inside("networks", "<heart>", |n| format!("<heartbeat name=\"n{n}\"/>"), "</heart>");
    let many = "<check><splitbrain exec=\"ping\" arg=\"";
    inside("arbiters", many, |_| "10.0.0.1 ".to_owned(), "\"/></check>");
    let host = |n| format!("<node name=\"n{n}\" addr=\"h{n}\"/>");
    let lan = "<cluster><lans><lan name=\"a\">";
    bounded("nodes", &filled(lan, host, "</lan></lans></cluster>"));
}

#[test]
fn macro_expansion_is_bounded_in_memory_and_time() {
    let value = "x".repeat(60_000);
    let big = format!("<macro name=\"A\" value=\"{value}\"/>");
    let safe = |piece: fn(usize) -> String| {
        filled(&format!("<safe>{big}<service mode=\"mirror\">"), piece, "</service></safe>")
    };
    bounded("a big macro", &safe(|_| "<x y=\"%A%\"/>".to_owned()));
    bounded("unknown names", &safe(|n| format!("<x y=\"%b{n}%\"/>")));
    let many = |n| format!("<macro name=\"m{n}\" value=\"%m{}%\"/>", n + 1);
    bounded("many macros", &filled("<safe>", many, "</safe>"));
}

#[test]
fn too_many_or_too_large_regular_expressions_are_refused_quickly() {
    let pattern = |expression: &'static str| {
        move |n: usize| format!("<notreplicated regexpath=\"{expression}{n}\"/>")
    };
    let around = ("<rfs><replicated dir=\"/d\">", "</replicated></rfs>");
    for expression in ["(a{100}){100}", "[[:alpha:]]{1000}", "a", "((((((((a", "(.*)*", "a|b|c"] {
        inside(expression, around.0, pattern(expression), around.1);
    }
    inside(
        "one expression",
        "<rfs><replicated dir=\"/d\"><notreplicated regexpath=\"",
        |_| "(a".to_owned(),
        "\"/></replicated></rfs>",
    );
    inside(
        "one closed expression",
        "<rfs><replicated dir=\"/d\"><notreplicated regexpath=\"",
        |_| "(a)*".to_owned(),
        "\"/></replicated></rfs>",
    );
}

#[test]
fn too_many_rules_are_refused_in_linear_time() {
    let rule = |n| format!("r{n}: if (tcp.a{n} == down) then stop();\n");
    inside("rules", "<failover><![CDATA[", rule, "]]></failover>");
    let same = |_| "r: if (tcp.a == down) then wait();\n".to_owned();
    inside("one rule", "<failover><![CDATA[", same, "]]></failover>");
    let section = |n| format!("<![CDATA[r{n}: if (tcp.a == down) then stop();]]>");
    inside("sections", "<failover>", section, "</failover>");
    inside("one word", "<failover><![CDATA[", |_| "a".to_owned(), "]]></failover>");
    inside("one id", "<failover><![CDATA[r: if (a.", |_| "a:".to_owned(), "]]></failover>");
    let condition = |_| "tcp.a == down || ".to_owned();
    inside("one condition", "<failover><![CDATA[r: if (", condition, "]]></failover>");
}

#[test]
fn entities_are_reported_and_not_expanded() {
    let bomb = "<?xml version=\"1.0\"?>\n<!DOCTYPE safe [\n<!ENTITY a \"xxxxxxxxxx\">\n\
        <!ENTITY b \"&a;&a;&a;&a;&a;&a;&a;&a;&a;&a;\">\n]>\n<safe><service mode=\"mirror\">\
        <heart><heartbeat name=\"default\"/></heart>\n<user><var name=\"A\" value=\"&b;\"/></user>\
        </service></safe>";
    let found = errors(bomb);
    has(&found, "u.xml:2:");
    assert!(found.iter().all(|line| !line.contains("xxxxxxxxxxx")), "{found:?}");
    let outside = "<!DOCTYPE safe SYSTEM \"file:///etc/passwd\"><safe><service mode=\"mirror\">\
        <heart><heartbeat name=\"default\"/></heart><user/></service></safe>";
    assert_eq!(accepted(outside).value.heart.heartbeats[0].name, "default", "nothing is fetched");
}
