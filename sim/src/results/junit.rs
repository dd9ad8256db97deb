//! Formats test cases as JUnit XML, in the dialect that Jenkins and GitLab read.

use std::{io, time::Duration};

use quick_xml::{
    Writer,
    events::{BytesDecl, BytesText, Event},
};

use super::{TestCase, TestOutcome};

/// The maximum output kept per case, because CI servers reject reports of many megabytes.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;

type Xml = Writer<Vec<u8>>;

/// Returns the complete XML document. Suites appear in the order of their first cases.
pub(super) fn document(cases: &[TestCase]) -> io::Result<Vec<u8>> {
    let mut suites: Vec<Vec<&TestCase>> = Vec::new();
    for case in cases {
        match suites.iter_mut().find(|suite| suite[0].suite == case.suite) {
            Some(suite) => suite.push(case),
            None => suites.push(vec![case]),
        }
    }
    let mut xml = Writer::new_with_indent(Vec::new(), ' ', 2);
    xml.write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))?;
    let totals = totals(&suites.concat());
    xml.create_element("testsuites")
        .with_attributes(totals.iter().map(|(name, value)| (*name, value.as_str())))
        .write_inner_content(|xml| suites.iter().try_for_each(|cases| suite(xml, cases)))?;
    let mut bytes = xml.into_inner();
    bytes.push(b'\n');
    Ok(bytes)
}

fn totals(cases: &[&TestCase]) -> [(&'static str, String); 4] {
    [
        ("tests", cases.len().to_string()),
        ("failures", count(cases, "failure")),
        ("errors", count(cases, "error")),
        ("time", seconds(cases.iter().map(|case| case.took).sum())),
    ]
}

fn count(cases: &[&TestCase], element: &str) -> String {
    let remarks = cases.iter().filter_map(|case| remark(&case.outcome));
    remarks.filter(|(name, _)| *name == element).count().to_string()
}

/// Returns the XML element name and the text for an outcome, or `None` for a passed case.
fn remark(outcome: &TestOutcome) -> Option<(&'static str, &str)> {
    match outcome {
        TestOutcome::Passed => None,
        TestOutcome::Skipped(text) => Some(("skipped", text.as_str())),
        TestOutcome::Failed(text) => Some(("failure", text.as_str())),
        TestOutcome::Broken(text) => Some(("error", text.as_str())),
    }
}

fn suite(xml: &mut Xml, cases: &[&TestCase]) -> io::Result<()> {
    xml.create_element("testsuite")
        .with_attribute(("name", legal(&cases[0].suite).as_str()))
        .with_attributes(totals(cases).iter().map(|(name, value)| (*name, value.as_str())))
        .with_attribute(("skipped", count(cases, "skipped").as_str()))
        .write_inner_content(|xml| cases.iter().try_for_each(|case| test_case(xml, case)))?;
    Ok(())
}

fn test_case(xml: &mut Xml, case: &TestCase) -> io::Result<()> {
    let mut attributes = vec![
        ("name", legal(&case.name)),
        ("classname", legal(&case.suite)),
        ("time", seconds(case.took)),
    ];
    attributes.extend(case.file.as_deref().map(|file| ("file", legal(file))));
    attributes.extend(case.line.map(|line| ("line", line.to_string())));
    xml.create_element("testcase")
        .with_attributes(attributes.iter().map(|(name, value)| (*name, value.as_str())))
        .write_inner_content(|xml| {
            if let Some((element, text)) = remark(&case.outcome) {
                let text = legal(text);
                xml.create_element(element)
                    .with_attribute(("message", text.lines().next().unwrap_or_default()))
                    .write_text_content(BytesText::new(&text))?;
            }
            if !case.output.is_empty() {
                xml.create_element("system-out")
                    .write_text_content(BytesText::new(&legal(&end_of(&case.output))))?;
            }
            Ok(())
        })?;
    Ok(())
}

fn seconds(took: Duration) -> String {
    format!("{:.3}", took.as_secs_f64())
}

fn end_of(output: &str) -> String {
    match output.ceil_char_boundary(output.len().saturating_sub(OUTPUT_BYTES_MAX)) {
        0 => output.to_owned(),
        from => format!("({from} bytes left out)\n{}", &output[from..]),
    }
}

/// Replaces the characters that XML 1.0 (section 2.2) forbids even when they are escaped. The
/// colour codes in a script's output are an example.
fn legal(text: &str) -> String {
    let allowed = |c| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..);
    text.chars().map(|c| if allowed(c) { c } else { char::REPLACEMENT_CHARACTER }).collect()
}
