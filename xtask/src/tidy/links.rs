//! Checks that the relative links and images in Markdown files lead to a file or folder of the
//! project, and that their anchors exist. Links to other sites are not followed.

use std::collections::{BTreeMap, BTreeSet};

use super::SourceFile;

/// Finds the links that lead nowhere.
pub(super) fn broken(files: &[SourceFile]) -> Vec<String> {
    let pages = || files.iter().filter(|file| file.path.ends_with(".md"));
    let anchors: BTreeMap<_, _> = pages().map(|page| (&page.path, anchors(&page.text))).collect();
    let mut known = BTreeSet::from([""]);
    for SourceFile { path, .. } in files {
        known.insert(path);
        known.extend(path.match_indices('/').map(|(end, _)| &path[..end]));
    }
    let mut findings = Vec::new();
    for page in pages() {
        for (line, target) in targets(&page.text) {
            let (file, anchor) = target.split_once('#').unwrap_or((&target, ""));
            let lacks_anchor = |all: &BTreeSet<String>| !anchor.is_empty() && !all.contains(anchor);
            let missing = match resolve(&page.path, file).filter(|to| known.contains(to.as_str())) {
                None => "file",
                Some(path) if anchors.get(&path).is_some_and(lacks_anchor) => "heading",
                Some(_) => continue,
            };
            let path = &page.path;
            findings.push(format!("{path}:{line}: {target} names no {missing} (correct the link)"));
        }
    }
    findings
}

/// Returns the path that `link` names on the page `from`, or `None` if it leaves the workspace.
fn resolve(from: &str, link: &str) -> Option<String> {
    let mut path: Vec<&str> = from.split('/').collect();
    if !link.is_empty() {
        path.pop();
    }
    for part in link.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            path.pop()?;
        } else {
            path.push(part);
        }
    }
    Some(path.join("/"))
}

/// Returns the lines of a page. The lines of fenced code blocks are empty.
fn prose(text: &str) -> Vec<&str> {
    let mut fence = None;
    let lines = text.lines().map(|line| {
        let ticks = line.trim_start().chars().take_while(|c| *c == '`').count();
        match fence {
            None if ticks < 3 => return line,
            None => fence = Some(ticks),
            Some(opening) if ticks >= opening => fence = None,
            Some(_) => {}
        }
        ""
    });
    lines.collect()
}

/// Returns the line number and the target of each relative link outside code.
fn targets(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut in_code = false;
    for (index, line) in prose(text).into_iter().enumerate() {
        // Inline code may continue on the next line, but not in the next paragraph or table row.
        in_code &= !line.is_empty() && !line.starts_with('|');
        let mut plain = line.to_owned();
        plain.retain(|c| {
            in_code ^= c == '`';
            !in_code
        });
        let inline = plain.split("](").skip(1);
        let definition = plain.split_once("]: ").filter(|(label, _)| {
            label.starts_with('[') && !label.starts_with("[^") && !label.contains(']')
        });
        let all = inline.chain(definition.map(|(_, rest)| rest));
        let all = all.filter_map(|rest| rest.split([')', ' ']).next());
        found.extend(all.filter(|to| !to.contains(':')).map(|to| (index + 1, to.to_owned())));
    }
    found
}

/// Returns the anchors of a page: those of its headings, and those written as `<a id="NAME">`.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in prose(text) {
        let explicit = line.split("<a id=\"").skip(1).filter_map(|rest| rest.split('"').next());
        found.extend(explicit.map(str::to_owned));
        let title = line.trim_start_matches('#').strip_prefix(' ');
        let Some(title) = title.filter(|_| line.starts_with('#')) else { continue };
        let mut name = title.trim().to_lowercase().replace(' ', "-");
        name.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        // GitHub and mdBook number the repetitions of a heading.
        let numbered = (1..).map(|number| format!("{name}-{number}"));
        let free = [name.clone()].into_iter().chain(numbered).find(|name| !found.contains(name));
        found.extend(free);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> Vec<String> {
        let other =
            "# The `a.xml`, again\n## Twice\n## Twice\n<a id=\"old\"></a>\n```\n# code\n```";
        let files = [("docs/user/a.md", text), ("docs/b.md", other), ("core/c.png", "")];
        broken(&files.map(|(path, text)| SourceFile { path: path.into(), text: text.into() }))
    }

    #[test]
    fn links_to_files_folders_and_headings_are_accepted() {
        let headings = ["#own", "../b.md#the-axml-again", "../b.md#twice-1", "../b.md#old"];
        let files = ["./a.md", "../../core/", "../../core/c.png \"title\"", "https://example.org"];
        for target in headings.into_iter().chain(files) {
            assert!(findings(&format!("# Own\n[x]({target})")).is_empty(), "{target}");
        }
    }

    #[test]
    fn missing_files_and_headings_are_found() {
        let found = ["docs/user/a.md:2: b.md names no file (correct the link)"];
        assert_eq!(findings("[`two\nlines`](b.md)"), found);
        assert_eq!(findings("\n[label]: b.md"), found);
        for target in ["#own", "../b.md#code", "../b.md#twice-2", "../../../core", "../../cor"] {
            assert_eq!(findings(&format!("![x]({target})")).len(), 1, "{target}");
        }
    }

    #[test]
    fn code_contains_no_links() {
        assert!(findings("`a[0](b)`\n\n  ```sh\n\n  [x](y)\n  ```").is_empty());
    }
}
